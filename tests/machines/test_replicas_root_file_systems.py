"""XFS and btrfs have no `errors=panic`, so only the reads of volstore-reset.service notice that such a root has failed.

Each host has its pool file on that root.
"""

from functools import partial

import pytest

from tests.machines.disks import FAULTS, Model
from tests.machines.lab import at_once
from tests.machines.replicas import Replicas

HOSTS = {"xfs": "a", "btrfs": "b"}


@pytest.fixture(scope="module")
def replicas_as_left(cluster):
    at_once(*(partial(cluster.guest, name, Model(root=root)) for root, name in HOSTS.items()))
    replicas = Replicas(cluster, spare_disks="")
    replicas.start()
    assert {host.sh("stat -fc %T /").strip(): name for name, host in replicas.hosts.items()} == HOSTS
    return replicas


def test_a_full_or_frozen_root_resets_no_host(replicas):
    hosts = replicas.settle()
    before = [(host.boots, host.resets()) for host in hosts]
    filling = "for size in 1G 64M 4M 64k; do while fallocate -l $size /filler/$((++n)); do :; done; done"
    script = f"mkdir /filler; {filling}; sleep 20; rm -r /filler; fsfreeze -f /; sleep 70; fsfreeze -u /"
    at_once(*(partial(replicas.on, host, script) for host in hosts))
    replicas.compare_copies()
    assert [(host.boots, host.resets()) for host in hosts] == before


@pytest.mark.parametrize("root", HOSTS)
@pytest.mark.parametrize("fault", FAULTS)
def test_the_holder_resets_itself_and_the_standby_takes_over(replicas, fault, root):
    holder, standby = replicas.with_holder(HOSTS[root])
    resets = holder.resets()
    FAULTS[fault](holder.root_disk)
    replicas.until(lambda: holder.resets() > resets, f"{holder.name} has ended itself")
    replicas.serves(standby)
    holder.boot()
    replicas.compare_copies()
    assert replicas.whole_resyncs(holder) == 1
