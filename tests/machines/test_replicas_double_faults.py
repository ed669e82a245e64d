"""A replicated volume on real DRBD, with a second fault before the first is over."""

import re

import pytest

from tests.machines import lvm
from tests.machines.replicas import LVM, VOLUME


@pytest.mark.parametrize("loss", ["disk", "power"])
def test_a_copy_that_fails_while_it_catches_up_gets_its_last_blocks_again(replicas, loss):
    """DRBD counts a block of a resync as done without flushing it, and a thin pool forgets its newest blocks."""
    source, target = hosts = replicas.settle()
    volume = replicas.create("double", hosts)
    file = f"/srv/{volume}/large"
    replicas.on(source, f"volstore mount {volume} /srv/{volume}")
    replicas.link_between(up=False)
    replicas.link_of(source, VOLUME, up=False)  # The ledger's flushes would commit the target's pool.
    written = replicas.on(source, f"head -c 32M /dev/urandom | tee {file} | md5sum; sync -f {file}")
    replicas.on(target, f"drbdsetup disk-options {replicas.minor(target, volume)} --c-plan-ahead=0 --resync-rate=1M")
    replicas.link_between(up=True)
    replicas.until(lambda: (replicas.copies(volume)[target.name]["Percent"] or 0) > 5, "the copy is catching up")
    if loss == "power":
        target.power_cut()
    else:
        target.pool.fail()
    replicas.until(lambda: replicas.drbd(source, volume).connection != "SyncSource", "the resync has stopped")
    replicas.heal()
    replicas.in_step(volume)
    replicas.on(source, f"volstore unmount {volume}")
    found = replicas.on(target, f"volstore run {volume} /srv/{volume} -- sh -c 'md5sum <{file}'")
    replicas.destroy(volume)
    assert written in found, "a current copy lacks synced writes"
    replicas.compare_copies()


def test_a_pool_starts_by_itself_after_a_power_cut_has_leaked_a_block(replicas):
    """A thin pool takes a block, zeroes it, and only then gives it to a volume. Here the zeroing waits for the cut."""
    _, standby = replicas.with_holder("b")
    group = standby.pool.group
    pool = f"{group}-volstore--pool"

    def taken():
        return int(replicas.on(standby, f"dmsetup status {pool}-tpool").split()[5].split("/")[0])  # This also commits.

    replicas.on(standby, f"lvcreate {LVM} -V 4M -n leaky {group}/volstore-pool; sync")
    replicas.link_between(up=False)  # Otherwise the ledger would take blocks too.
    _, length, _, disk, offset = replicas.on(standby, f"dmsetup table {pool}_tdata").split()
    reads, writes, flushes = (f"{disk} {offset} {milliseconds}" for milliseconds in (0, 3_600_000, 0))
    delaying = f"dmsetup load {pool}_tdata --table '0 {length} delay {reads} {writes} {flushes}'"
    replicas.on(standby, f"{delaying}; dmsetup resume --noudevsync --nolockfs {pool}_tdata")
    before = taken()
    replicas.on(standby, f"dd if=/dev/urandom of=/dev/{group}/leaky bs=4k seek=512 count=1 oflag=direct &>/dev/null &")
    replicas.until(lambda: taken() > before, "the pool has taken a block")
    standby.power_cut()
    replicas.heal()
    replicas.compare_copies()
    replicas.on(standby, f"lvremove {LVM} -y {group}/leaky")


def test_a_flagged_pool_stays_stopped_until_the_printed_commands_have_repaired_it(replicas):
    _, standby = replicas.with_holder("b")
    group = standby.pool.group
    replicas.on(standby, "systemctl stop volstore-replicated")  # The plugin would stop the pool too early.
    lvm.flag_pool(standby, group)
    replicas.on(standby, "systemctl start volstore-replicated")

    def faults():
        return [text for text in lvm.problems(replicas.cluster, "storage-fault") if "as soon as it has started" in text]

    (fault,) = replicas.until(faults, "health prints the repair")
    assert "lost nothing" in replicas.on(standby, re.search("`(.*?)`", fault)[1])
    replicas.compare_copies()


@pytest.mark.parametrize("first", ["standby", "holder"])
def test_both_disks_fail_under_the_writer_and_return(replicas, first):
    """DRBD acknowledges a write that has failed on the holder's disk alone. If the other disk then fails before the
    holder has disconnected, nothing on either disk tells which copy has that write. The manual has that limit."""
    holder, standby = hosts = replicas.settle()
    if first == "holder":
        holder.pool.fail()
        replicas.until(lambda: replicas.drbd(standby).connection != "Connected", "the holder has disconnected")
        standby.pool.fail()
    else:
        standby.pool.fail()
        holder.pool.fail()
    replicas.until(lambda: "no usable copy" in replicas.problems(), "health says that no copy works")
    for host in hosts:
        host.pool.restore()
        replicas.until(lambda host=host: replicas.drbd(host).disk not in ("", "Diskless"), "the disk is attached")
    replicas.compare_copies()


def test_a_holder_does_not_go_back_to_its_old_disk_while_the_copy_with_the_newest_writes_is_off(replicas):
    holder, other = replicas.settle()
    holder.pool.fail()
    replicas.serves(other)
    other.power_cut()
    replicas.gives_up(holder)
    holder.pool.restore()
    replicas.until(lambda: replicas.drbd(holder).disk not in ("", "Diskless"), "the old disk is attached")
    replicas.stays(lambda: replicas.drbd(holder).role != "Primary", "the old disk isn't promoted", 10)
    replicas.until(lambda: "no usable copy" in replicas.problems(), "health says that no copy works")
    other.boot()
    replicas.compare_copies()


def test_a_holder_that_loses_power_after_it_went_on_alone_still_knows_that_without_the_servers(replicas):
    """Servers that have lost the end of their log learn only from this record that the other copy is stale."""
    holder, _ = replicas.settle()
    reading = "cat /var/lib/volstore/*/replicas/*.pair"
    before = replicas.on(holder, reading)
    replicas.on(holder, "sysctl vm.dirty_writeback_centisecs=0 vm.dirty_expire_centisecs=360000")  # Only syncs count.
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    holder.link(up=False)
    acted_on = replicas.on(holder, reading)
    assert acted_on != before
    holder.boot()
    assert replicas.on(holder, reading) == acted_on
    replicas.heal()
    replicas.settle()
