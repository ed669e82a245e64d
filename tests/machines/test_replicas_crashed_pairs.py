"""Both hosts of a replicated volume restart, and one copy lacks a block of which DRBD knows nothing."""

from tests.machines.lab import at_once
from tests.machines.replicas import PATH, VOLUME

CONTENT = "yes new | head -c 64k"


def with_file(replicas, holder, other):
    """Returns a new volume that the holder has mounted, and the path of its file. Nothing stands by for that mount."""
    volume = replicas.create("plain", (holder, other))
    replicas.on(holder, f"volstore mount {volume} /srv/{volume}; {CONTENT} >/srv/{volume}/file; sync")
    return volume, f"/srv/{volume}/file"


def lose_block(replicas, host, volume):
    """A disk's cache would be flushed too soon to lose it at will, so a block of the file is spoiled below DRBD."""
    device = replicas.data_device(host, volume)
    found = replicas.on(host, f"dd if={device} bs=4M iflag=direct status=none | grep -abx -m1 new")
    block = int(found.split(":")[0]) // 4096 + 1
    replicas.on(host, f"dd if=/dev/zero of={device} bs=4k seek={block} count=1 oflag=direct conv=fsync")


def test_a_copy_that_was_shut_down_in_order_wins_against_a_crashed_holder(replicas):
    """The power cut stands for a panic that overtakes the news of a failed disk."""
    other, holder = replicas.settle()
    volume, file = with_file(replicas, holder, other)
    lose_block(replicas, holder, volume)
    holder.power_cut()
    other.run("systemctl poweroff --no-block &")
    replicas.until(lambda: not other.is_on, f"{other.name} is off")
    at_once(holder.boot, other.boot)
    replicas.until(lambda: replicas.succeeds(holder, f"mountpoint /srv/{volume}"), "the mount is back")
    replicas.on(holder, f"{CONTENT} | cmp - {file}")
    replicas.in_step(volume)
    replicas.compare_bytes(holder, other, volume)
    assert replicas.whole_resyncs(other) == 0
    replicas.on(holder, f"volstore unmount {volume}")
    replicas.destroy(volume)
    replicas.compare_copies()


def test_a_pair_that_crashed_while_unused_is_resynced_from_the_copy_that_was_current_last(replicas):
    """The target boots first, so it is unproven beside a current copy, as it would be at the end of a resync."""
    source, target = replicas.settle()
    volume, file = with_file(replicas, source, target)
    replicas.on(source, f"volstore unmount {volume}")
    replicas.released(volume)
    lose_block(replicas, target, volume)
    for host in (source, target):
        host.power_cut()
    target.boot()
    replicas.until(lambda: replicas.drbd(target, volume).disk == "Consistent", "the target has attached its copy")
    source.boot()
    replicas.in_step(volume)
    replicas.on(target, f"volstore run {volume} /srv/{volume} -- sh -c '{CONTENT} | cmp - {file}'")
    replicas.destroy(volume)
    replicas.compare_copies()


def cut_power_and_resync_slowly(replicas, source, target):
    """Returns while the target is in the middle of the whole resync that follows its power cut."""
    target.power_cut()
    replicas.link_between(up=False)
    replicas.goes_on_alone(source)
    target.boot()
    replicas.until(lambda: replicas.drbd(target).disk in ("Consistent", "Inconsistent"), "the target has attached")
    assert replicas.whole_resyncs(target) == 1
    replicas.on(target, f"drbdsetup disk-options {replicas.minor(target)} --c-plan-ahead=0 --resync-rate=250k")
    replicas.link_between(up=True)
    replicas.until(lambda: replicas.drbd(target).connection == "SyncTarget", "the resync has begun")
    replicas.until(lambda: (replicas.copies()[target.name]["Percent"] or 0) > 2, "the resync has made progress")
    replicas.writes(source)
    assert replicas.drbd(target).connection == "SyncTarget"


def test_the_target_and_then_the_source_lose_power_during_a_whole_resync(replicas):
    source, target = replicas.settle()
    replicas.on(source, f"{CONTENT} >{PATH}/file; sync -f {PATH}")
    lose_block(replicas, target, VOLUME)
    cut_power_and_resync_slowly(replicas, source, target)
    cut_power_and_resync_slowly(replicas, source, target)
    source.power_cut()
    source.link(up=False)
    at_once(source.boot, lambda: replicas.stays_secondary(target))
    assert replicas.drbd(target).disk == "Inconsistent"
    replicas.on(target, f"drbdsetup disk-options {replicas.minor(target)} --c-plan-ahead=20 --resync-rate=20M")
    source.link(up=True)
    replicas.compare_copies()
    holder, _ = replicas.with_holder(target.name)
    replicas.on(holder, f"{CONTENT} | cmp - {PATH}/file; rm {PATH}/file")
