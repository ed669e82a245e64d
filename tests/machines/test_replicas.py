"""A replicated volume on real DRBD, while hosts, links and disks fail. Nobody helps: a fault only begins and ends.

`serves` and `settle` check that no acknowledged record is lost, and that no old holder went on acknowledging.
"""

import pytest

from tests.machines import lvm
from tests.machines.lab import HUB, at_once
from tests.machines.replicas import PATH, VOLUME


@pytest.mark.short_scenario
def test_a_holder_that_is_cut_off_is_replaced_and_becomes_a_copy_without_a_boot(replicas):
    old, new = replicas.settle()
    boots = old.boots
    old.link(up=False)
    replicas.serves(new)
    replicas.freezes(old)
    replicas.until(lambda: not replicas.has_address(old), "the old holder drops the address while it is cut off")
    assert replicas.copies()[old.name]["State"] == "away"
    assert VOLUME in replicas.problems()
    old.link(up=True)
    assert replicas.settle() == (new, old)
    assert old.boots == boots


def test_a_planned_move(replicas):
    old, new = replicas.settle()
    replicas.hub(f"volstore volume move {VOLUME} {new.name}")
    assert replicas.settle() == (new, old)


def test_the_holder_is_paused(replicas):
    old, new = replicas.settle()
    old.pause(True)
    replicas.serves(new)
    old.pause(False)
    assert replicas.settle() == (new, old)


def test_the_holder_loses_power(replicas):
    old, new = replicas.settle()
    old.power_cut()
    replicas.serves(new)
    old.boot()
    faults = set()

    def is_current():
        copy = replicas.copies()[old.name]
        faults.add(copy["Fault"])
        return copy["State"] == "current"

    replicas.until(is_current, "the old holder's copy is current")
    assert replicas.settle() == (new, old)
    assert faults == {""}, "a healthy disk was called faulty after the boot"


def test_behind_a_cut_link_the_stale_copy_is_refused_though_drbd_trusts_it(replicas):
    holder, other = replicas.settle()
    run = replicas.writes(holder)
    replicas.link_between(up=False)
    assert replicas.goes_on_alone(holder) == run
    holder.pause(True)
    replicas.stays_secondary(other)
    assert replicas.is_down(holder)
    assert replicas.drbd(other).disk == "UpToDate"
    holder.pause(False)
    replicas.link_between(up=True)
    replicas.settle()


def test_a_holder_that_loses_only_the_servers_keeps_the_volume(replicas):
    holder, other = replicas.settle()
    run = replicas.writes(holder)
    holder.reach(HUB, can=False)
    replicas.stays_secondary(other)
    assert replicas.is_down(holder)
    assert replicas.writes(holder) == run
    holder.reach(HUB, can=True)
    assert replicas.settle() == (holder, other)


def test_without_servers_a_broken_pair_freezes_and_hangs_neither_a_connected_pair_nor_the_node_agent(replicas):
    holder, _ = hosts = replicas.settle()
    second = replicas.create("second", hosts)
    replicas.on(holder, f"volstore mount {second} /srv/{second}")
    run = replicas.writes(holder)
    replicas.cluster.kill_server()
    replicas.link_of(holder, second, up=False)
    replicas.on(holder, f"(cd /srv/{second}; echo waits >file; sync file; touch /run/{second}) >/dev/null 2>&1 &")
    replicas.freezes(holder, second)
    assert second in replicas.on(holder, "volstore mounts")
    replicas.stays(lambda: replicas.succeeds(holder, f"test ! -e /run/{second}"), "the write waits", 10)
    assert replicas.writes(holder) == run
    replicas.link_of(holder, second, up=True)
    replicas.until(lambda: replicas.succeeds(holder, f"test -e /run/{second}"), "the write ends without the servers")
    replicas.cluster.start_server()
    replicas.in_step(second)
    replicas.on(holder, f"volstore unmount {second}")
    replicas.destroy(second)
    replicas.settle()


def test_the_other_disk_fails_and_is_not_trusted_when_it_returns(replicas):
    holder, other = replicas.settle()
    run = replicas.writes(holder)
    other.pool.fail()
    assert replicas.goes_on_alone(holder) == run
    replicas.until(lambda: replicas.copies()[other.name]["Fault"] == "disk-failed", "the failed disk is shown")
    holder.pause(True)
    other.pool.restore()
    replicas.until(lambda: replicas.drbd(other).disk not in ("", "Diskless"), "the disk is attached again")
    replicas.until(lambda: replicas.is_down(holder), "the holder is down")
    replicas.stays(lambda: replicas.drbd(other).role != "Primary", "the old disk isn't promoted", 10)
    holder.pause(False)
    replicas.compare_copies()


def test_the_other_disk_hangs(replicas):
    holder, other = replicas.settle()
    other.pool.hang()
    replicas.goes_on_alone(holder)
    assert replicas.copies()[other.name]["State"] != "current"
    assert not replicas.is_down(other)
    other.pool.restore()
    replicas.settle()


def test_the_holders_disk_fails_and_then_the_link(replicas):
    old, new = replicas.settle()
    old.pool.fail()
    replicas.until(lambda: replicas.drbd(old).disk != "UpToDate", "DRBD has detached the disk")
    replicas.link_between(up=False)
    replicas.serves(new)
    replicas.gives_up(old)
    replicas.link_between(up=True)
    old.pool.restore()
    replicas.compare_copies()


def test_the_other_host_loses_power_then_the_holder_and_the_stale_copy_starts_first(replicas):
    holder, other = replicas.settle()
    run = replicas.writes(holder)
    other.power_cut()
    assert replicas.goes_on_alone(holder) == run
    replicas.until(lambda: replicas.is_down(other), "the other host is down")
    replicas.serves(holder)
    holder.power_cut()
    replicas.link_between(up=False)
    before = len(replicas.records())
    other.boot()
    replicas.until(lambda: replicas.drbd(other).role, "the stale copy has started")
    at_once(holder.boot, lambda: replicas.stays_secondary(other))
    replicas.serves(holder)
    assert {record.host for record in replicas.records()[before:]} == {holder.name}
    replicas.link_between(up=True)
    replicas.settle()


def test_both_lose_power_and_wait_until_they_have_met(replicas):
    hosts = replicas.settle()
    at_once(*(host.power_cut for host in hosts))
    replicas.link_between(up=False)
    at_once(*(host.boot for host in hosts))
    replicas.until(lambda: all(replicas.drbd(host).role for host in hosts), "both copies have started")
    replicas.stays(lambda: all(replicas.drbd(host).role != "Primary" for host in hosts), "both copies wait", 15)
    assert VOLUME in replicas.problems()
    replicas.link_between(up=True)
    replicas.settle()


def test_the_source_loses_power_while_the_other_copy_catches_up(replicas):
    source, target = replicas.settle()
    replicas.link_between(up=False)
    replicas.goes_on_alone(source)
    written = replicas.on(source, f"head -c 16M /dev/urandom | tee {PATH}/large | md5sum; sync -f {PATH}")
    tuning = f"drbdsetup disk-options {replicas.minor(target)}"
    replicas.on(target, f"{tuning} --c-plan-ahead=0 --resync-rate=250k")
    replicas.link_between(up=True)
    replicas.until(lambda: replicas.copies()[target.name]["Percent"], "the progress is shown")
    assert replicas.copies()[target.name]["State"] == "catching-up"
    source.power_cut()
    source.link(up=False)
    at_once(source.boot, lambda: replicas.stays_secondary(target))
    assert replicas.drbd(target).disk == "Inconsistent"
    replicas.on(target, f"{tuning} --c-plan-ahead=20 --resync-rate=20M")
    source.link(up=True)
    holder, _ = replicas.settle()
    assert replicas.on(holder, f"md5sum <{PATH}/large; rm {PATH}/large") == written


def test_the_volume_grows_under_its_writer(replicas):
    holder, other = replicas.settle()
    run, before = replicas.writes(holder), lvm.mebibytes(holder, PATH)
    size = int(replicas.on(holder, f"cat /sys/block/drbd{replicas.minor(holder)}/size")) // 2048
    replicas.hub(f"volstore volume expand {VOLUME} --size {size + 32}MiB")
    replicas.until(lambda: lvm.mebibytes(holder, PATH) > before + 24, "the file system has grown")
    assert replicas.settle() == (holder, other)
    assert replicas.writes(holder) == run


def test_the_holder_goes_on_if_the_link_breaks_while_the_volume_grows(replicas):
    """Without its plugin, the standby's copy stays small, so the holder keeps trying. The holder's node agent stands
    still while the link breaks, so that its next try comes after the first unanswered write."""
    holder, other = replicas.settle()
    run, before = replicas.writes(holder), lvm.mebibytes(holder, PATH)
    sizing = f"blockdev --getsize64 {replicas.data_device(holder)}"
    size = int(replicas.on(holder, sizing))
    replicas.on(other, "systemctl stop volstore-replicated")
    try:
        replicas.hub(f"volstore volume expand --detach {VOLUME} --size {size // 2**20 + 32}MiB")
        replicas.until(lambda: int(replicas.on(holder, sizing)) > size, "the holder's logical volume has grown")
        cutting = f"sleep 1.5; ip rule add pref 7 to {other.address} blackhole; sleep 1"
        finding = "agent=$(systemctl show -P MainPID volstore-node)"
        replicas.on(holder, f"sleep 8; {finding}; kill -STOP $agent; {cutting}; kill -CONT $agent")
        assert replicas.goes_on_alone(holder) == run
        replicas.on(holder, "ip rule del pref 7")
    finally:
        replicas.on(other, "systemctl start volstore-replicated")
    replicas.until(lambda: lvm.mebibytes(holder, PATH) > before + 24, "the file system has grown")
    replicas.compare_copies()


def test_after_all_faults_the_copies_are_equal_and_health_has_no_complaint(replicas):
    replicas.compare_copies()
    replicas.until(lambda: VOLUME not in replicas.problems(), "health doesn't name the volume")
