"""The storage of all hosts stalls. Their SCSI disks have a time-out, which a hypervisor's tools may have raised."""

import time
from functools import partial

import pytest

from tests.machines.disks import Model
from tests.machines.lab import at_once
from tests.machines.replicas import Replicas


@pytest.fixture(scope="module")
def replicas_as_left(cluster):
    at_once(*(partial(cluster.guest, name, Model(scsi_root=True)) for name in "abc"))
    replicas = Replicas(cluster, spare_disks="")
    at_once(replicas.start, partial(replicas.host, "c"))
    return replicas


def test_a_stall_within_the_time_out_resets_no_host(replicas):
    replicas.settle()
    hosts = list(replicas.hosts.values())
    for host in hosts:
        replicas.on(host, "echo 180 > /sys/block/sda/device/timeout")
    before = [(host.boots, host.resets()) for host in hosts]
    for host in hosts:
        host.root_disk.hang()
    time.sleep(75)
    for host in hosts:
        host.root_disk.wake()
    replicas.compare_copies()
    assert [(host.boots, host.resets()) for host in hosts] == before


def test_a_longer_stall_resets_the_host_after_the_time_out(replicas):
    holder, standby = replicas.settle()
    replicas.on(holder, "echo 90 > /sys/block/sda/device/timeout")
    resets = holder.resets()
    holder.root_disk.stop_flushes()
    replicas.until(lambda: holder.resets() > resets, "the holder has ended itself")
    assert "had stopped ending flushes for 90 s" in holder.console()
    replicas.serves(standby)
    holder.boot()
    replicas.compare_copies()
