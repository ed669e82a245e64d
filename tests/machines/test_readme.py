"""The guide's PostgreSQL on three hosts loses no commit at a fault, and returns to two current copies by itself."""

import shutil

import pytest

from tests.machines import disks
from tests.machines.lab import at_once

FAULTS = {
    "power": (lambda host: host.power_cut(), lambda host: host.boot()),
    "pause": (lambda host: host.pause(True), lambda host: host.pause(False)),
    "cable": (lambda host: host.link(up=False), lambda host: host.link(up=True)),
    "disk": (lambda host: host.pool.fail(), lambda host: host.pool.restore()),
    **{
        f"root disk {name}": (lambda host, fault=fault: fault(host.root_disk), lambda host: host.boot())
        for name, fault in disks.FAULTS.items()
    },
}
CASES = [(role, fault) for role in ("holder", "standby") for fault in FAULTS]
CASES += [("third", fault) for fault in ("power", "pause", "cable")]


def test_the_status_shows_two_current_copies(three):
    three.settle()
    assert "pg" in three.follow(5)
    assert three.on(three.hosts["c"], "volstore volume status pg").count("current") >= 2
    # In a pipe, only a notice names the volume. The guide's reader has a terminal, and sees the copies.
    on_terminal = three.on(three.hosts["c"], "script -qec 'volstore status' /dev/null")
    assert "1 of 1 replicated volume with two current copies" in on_terminal


@pytest.mark.parametrize(("role", "fault"), CASES)
def test_one_host_fails(three, role, fault):
    holder, standby = three.settle()
    victim = {"holder": holder, "standby": standby, "third": three.hosts["c"]}[role]
    begin, end = FAULTS[fault]
    begin(victim)
    try:
        three.serves(standby if victim is holder else holder)
    finally:
        end(victim)
    three.settle()


def test_the_holder_is_cut_off_while_the_third_host_is_paused(three):
    """No majority of the servers is left, so the standby must wait."""
    holder, standby = three.settle()
    three.hosts["c"].pause(True)
    holder.link(up=False)
    try:
        three.tools.stays(lambda: "ro:Secondary/" in three.on(standby, "cat /proc/drbd"), "the standby waits")
        three.hosts["c"].pause(False)
        three.serves(standby)
    finally:
        three.hosts["c"].pause(False)
        holder.link(up=True)
    three.settle()


def test_all_hosts_lose_power_after_the_holder_has_lost_its_disk(three):
    """After the boot, the holder's disk works again, and looks whole. Only the standby's copy has the last commits."""
    holder, standby = three.settle()
    holder.pool.fail()
    three.serves(standby)
    at_once(*(host.power_cut for host in three.hosts.values()))
    at_once(*(host.boot for host in three.hosts.values()))
    three.settle()


def test_a_restore_is_rehearsed(three):
    for program in ("restic", "rclone"):
        if shutil.which(program) is None:
            pytest.skip(f"there is no {program}")
    three.settle()
    three.start_backup_target()
    three.follow(4)
    assert "PG_VERSION" in three.follow(6, slice(3))
    three.follow(6, slice(3, None))
    three.settle()
