"""A host's root disk fails, and takes the pool file with it. The host `a` has that file, so it is always the victim."""

import re
import time
from functools import partial

import pytest

from tests.machines.disks import FAULTS
from tests.machines.lab import at_once
from tests.machines.replicas import PATH, VOLUME
from tests.pasted import agreed

SETTINGS = "cat /proc/sys/kernel/panic; grep errors= /proc/fs/ext4/vda/options; systemctl show -P RuntimeWatchdogUSec"


def with_a_as(replicas, role):
    """Returns the hosts a and b."""
    replicas.with_holder("a" if role == "holder" else "b")
    return replicas.hosts["a"], replicas.hosts["b"]


def begin_large_file(replicas, holder):
    """Returns while the file is being written. Nothing flushes its blocks, so the disks have many in their caches."""
    file = f"{PATH}/large"
    replicas.on(holder, f"rm -f {file}; sync -f {PATH}; fstrim {PATH}; touch {file}")
    writing = f"dd if=/dev/urandom of={file} bs=64k count=500 oflag=direct"
    replicas.on(holder, f"{writing} &>/dev/null & until [ $(stat -c %s {file}) -gt 2000000 ]; do sleep 0.1; done")


def advised_fence(replicas):
    """Other problems advise to switch the host off too, but only that of its replicated volumes offers a fence."""
    found = re.search("switch that host off. If you can't switch it off, run `(.*?)`", replicas.problems())
    return found and found[1]


@pytest.mark.parametrize("role", ["standby", "holder"])
@pytest.mark.parametrize("fault", FAULTS)
def test_the_host_resets_itself_and_its_copy_is_compared_whole(replicas, fault, role):
    a, b = with_a_as(replicas, role)
    resets = a.resets()
    begin_large_file(replicas, a if role == "holder" else b)
    FAULTS[fault](a.root_disk)
    began = time.monotonic()
    replicas.until(lambda: a.resets() > resets, "a has ended itself")
    ended = time.monotonic()
    replicas.writes(b)
    print(f"a ended after {ended - began:.0f} s, and b wrote after {time.monotonic() - began:.0f} s")  # noqa: T201
    a.boot()
    replicas.compare_copies()
    assert replicas.whole_resyncs(a) == 1


def test_a_standby_without_the_reset_is_compared_whole_too(replicas):
    a, b = with_a_as(replicas, "standby")
    replicas.on(a, "systemctl stop volstore-reset")
    begin_large_file(replicas, b)
    a.root_disk.switch_off()
    replicas.goes_on_alone(b)
    a.boot()
    replicas.compare_copies()
    assert replicas.whole_resyncs(a) == 1


@pytest.mark.parametrize("fault", ["dies", "hangs"])
def test_without_the_reset_health_advises_and_a_fence_frees_the_volume(replicas, fault):
    a, b = with_a_as(replicas, "holder")
    replicas.on(a, "systemctl stop volstore-reset")
    resets = a.resets()
    FAULTS[fault](a.root_disk)
    # A node agent that sees its disk give errors may still give the volume up, with the programs in its memory.
    has_left = lambda: fault == "dies" and replicas.drbd(b).role == "Primary"  # noqa: E731
    if (fence := replicas.until(lambda: advised_fence(replicas) or has_left(), "health advises")) is not True:
        assert fault == "dies" or replicas.drbd(b).connection == "Connected"
        replicas.hub(agreed(fence))
    replicas.serves(b)
    assert a.resets() == resets
    a.boot()
    if fence is not True:
        replicas.until(lambda: not replicas.cluster.run("volstore node fence --off a").returncode, "the fence ends")
    replicas.compare_copies()


def test_a_holder_that_returns_before_any_takeover_does_not_give_its_holes_to_the_other_copy(replicas):
    """Nothing stands by. DRBD would take a primary that has merely crashed as the source of the resync."""
    a, b = with_a_as(replicas, "holder")
    replicas.stop_writer(b)
    resets = a.resets()
    begin_large_file(replicas, a)
    a.root_disk.switch_off()
    replicas.until(lambda: a.resets() > resets, "a has ended itself")
    a.boot()
    replicas.serves(a)
    replicas.start_writer(b)
    replicas.compare_copies()


def test_a_write_that_only_the_other_copy_has_outlasts_the_holders_return_and_so_does_its_mount(replicas):
    """Nothing stands by for the mount. The power cut stands for a panic that overtakes the news of a failed disk."""
    a, b = hosts = with_a_as(replicas, "standby")
    volume = replicas.create("plain", hosts)
    file = f"/srv/{volume}/file"
    replicas.on(a, f"volstore mount {volume} /srv/{volume}; yes new | head -c 64k >{file}; sync")
    # The disk's cache would be flushed too soon to lose it at will, so the block is spoiled below DRBD.
    device = replicas.data_device(a, volume)
    offset = replicas.on(a, f"dd if={device} bs=4M iflag=direct status=none | grep -abx -m1 new").split(":")[0]
    replicas.on(a, f"dd if=/dev/zero of={device} bs=4k seek={int(offset) // 4096 + 1} count=1 oflag=direct conv=fsync")
    a.boot()
    replicas.until(lambda: replicas.succeeds(a, f"mountpoint /srv/{volume}"), "the mount is back")
    replicas.on(a, f"yes new | head -c 64k | cmp - {file}")
    replicas.in_step(volume)
    replicas.compare_bytes(a, b, volume)
    replicas.on(a, f"volstore unmount {volume}")
    replicas.destroy(volume)
    replicas.compare_copies()


def test_a_move_from_a_sick_holder_advises_a_fence_that_holds_when_the_disk_wakes_up(replicas):
    """The disk hangs, because a host whose disk gives errors may still finish a move with the programs in its memory.
    The disk then returns with its waiting writes, under a kernel that is still primary."""
    a, b = with_a_as(replicas, "holder")
    replicas.on(a, "systemctl stop volstore-reset")
    begin_large_file(replicas, a)
    a.root_disk.hang()
    moving = replicas.cluster.run(f"volstore volume move --wait 90s {VOLUME} b")
    assert (moving.returncode, "switch that host off" in moving.stdout) == (1, True), moving.stdout
    replicas.hub(agreed(re.search("`(volstore node fence --force.*?)`", moving.stdout)[1]))
    replicas.serves(b)
    a.root_disk.wake()
    replicas.gives_up(a)
    replicas.serves(b)
    a.reboot()
    replicas.until(lambda: not replicas.cluster.run("volstore node fence --off a").returncode, "the fence ends")
    replicas.compare_copies()


def test_both_hosts_lose_power_and_the_volume_returns_by_itself(replicas):
    hosts = replicas.settle()
    begin_large_file(replicas, hosts[0])
    for host in hosts:
        host.power_cut()
    at_once(*(host.boot for host in hosts))
    replicas.compare_copies()
    assert [replicas.whole_resyncs(host) for host in hosts] == [1, 1]


def test_a_restart_of_the_node_agent_and_an_orderly_reboot_copy_only_what_was_missed(replicas):
    holder, _ = hosts = replicas.settle()
    before = [replicas.whole_resyncs(host) for host in hosts]
    at_once(*(partial(replicas.on, host, "systemctl restart volstore-node") for host in hosts))
    assert replicas.settle() == hosts
    assert [replicas.whole_resyncs(host) for host in hosts] == before
    for _ in range(2):  # The holder is the standby at its second reboot.
        holder.reboot()
        replicas.compare_copies()
        assert replicas.whole_resyncs(holder) == 0


def test_a_host_that_is_busy_full_frozen_or_paused_is_not_reset(replicas):
    a, _ = with_a_as(replicas, "standby")
    before = a.boots, a.resets(), replicas.on(a, "systemctl show -P MainPID volstore-reset")
    filling = "for size in 1G 64M 4M 64k; do while fallocate -l $size /filler/$((++n)); do :; done; done"
    writing = "while :; do dd if=/dev/zero of=/filler/busy bs=1M count=200 conv=notrunc,fsync; done"
    replicas.on(a, f"mkdir /filler; fallocate -l 200M /filler/busy; {filling}")
    try:
        replicas.on(a, f"for n in 1 2 3 4; do timeout 70 sh -c '{writing}' & timeout 70 yes >/dev/null & done; wait")
    finally:
        replicas.on(a, "rm -r /filler")
    replicas.on(a, "fsfreeze -f /; sleep 70; fsfreeze -u /")
    with a.stalled():  # Unlike `pause`, this lets the guest's clocks run on.
        time.sleep(70)
    replicas.compare_copies()
    assert (a.boots, a.resets(), replicas.on(a, "systemctl show -P MainPID volstore-reset")) == before


def test_the_notice_has_a_cure_and_stopping_the_unit_undoes_all(replicas):
    a, _ = hosts = with_a_as(replicas, "holder")
    run, protected = replicas.writes(a), ["10", "errors=panic", "0"]
    assert replicas.on(a, SETTINGS).split() == protected
    replicas.on(a, "systemctl disable --now volstore-reset")
    assert replicas.on(a, SETTINGS).split() == ["0", "errors=continue", "0"]

    def notices():
        found = replicas.cluster.api("GET", "/v1/operator/health")["Notices"]
        return [one for one in found if one["Kind"] == "no-reset-on-failure"]

    (notice,) = replicas.until(notices, "health has the notice")
    replicas.on(a, notice["Cure"].split("`")[1])
    replicas.until(lambda: not notices(), "the notice has ended")
    assert (replicas.on(a, SETTINGS).split(), replicas.settle(), replicas.writes(a)) == (protected, hosts, run)


def test_a_holder_whose_root_disk_is_dead_for_good_is_replaced(replicas):
    """This comes last, because the volume stays on b and c."""
    c = replicas.host("c")
    a, b = with_a_as(replicas, "holder")
    a.root_disk.switch_off()
    replicas.serves(b)
    a.power_cut()
    replicas.hub(f"volstore volume copy replace {VOLUME} a c")
    replicas.start_writer(c)
    replicas.compare_copies()
