"""A replicated volume on real DRBD, with a second fault before the first is over."""

from functools import partial

import pytest

from tests.machines import own_disk
from tests.machines.lab import at_once
from tests.machines.replicas import VOLUME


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
        own_disk.fail(target)
    replicas.until(lambda: replicas.drbd(source, volume).connection != "SyncSource", "the resync has stopped")
    replicas.heal()
    replicas.in_step(volume)
    replicas.on(source, f"volstore unmount {volume}")
    found = replicas.on(target, f"volstore run {volume} /srv/{volume} -- sh -c 'md5sum <{file}'")
    replicas.destroy(volume)
    assert written in found, "a current copy lacks synced writes"
    replicas.compare_copies()


def test_both_disks_fail_under_the_writer_and_return(replicas):
    hosts = replicas.settle()
    at_once(*(partial(own_disk.fail, host) for host in hosts))
    replicas.until(lambda: "no usable copy" in replicas.problems(), "health says that no copy works")
    for host in hosts:
        own_disk.restore(host)
        replicas.until(lambda host=host: replicas.drbd(host).disk not in ("", "Diskless"), "the disk is attached")
    replicas.compare_copies()


def test_a_holder_does_not_go_back_to_its_old_disk_while_the_copy_with_the_newest_writes_is_off(replicas):
    holder, other = replicas.settle()
    own_disk.fail(holder)
    replicas.until(lambda: replicas.drbd(holder).disk == "Diskless", "DRBD has detached the disk")
    replicas.serves(holder)
    other.power_cut()
    replicas.gives_up(holder)
    own_disk.restore(holder)
    replicas.until(lambda: replicas.drbd(holder).disk not in ("", "Diskless"), "the old disk is attached")
    replicas.stays(lambda: replicas.drbd(holder).role != "Primary", "the old disk isn't promoted", 10)
    assert "no usable copy" in replicas.problems()
    other.boot()
    replicas.compare_copies()
