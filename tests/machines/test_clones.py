"""An image of a host boots beside that host, at another address."""

import re

import pytest

from tests.machines import clones, lvm
from tests.machines.cluster import Cluster, until
from tests.machines.lab import Lab
from tests.machines.replicas import PATH


@pytest.fixture
def with_shared_group(guest_image):
    """This lab ends before the lab of `replicas` begins."""
    with Lab(guest_image) as lab:
        yield Cluster(lab, lvm.shared_hosts)


def test_a_clone_leaves_a_shared_disk_alone_and_a_host_that_has_lost_gives_it_up(with_shared_group):
    def has_volume(guest):
        return lvm.active(guest, cluster, "cloned")

    cluster = with_shared_group
    a = cluster.guest("a")
    cluster.guest("b").power_cut()  # The machine has no core for a third guest.
    until(lambda: "down" in cluster.sh("volstore node status"), "b is down")
    cluster.sh("volstore volume create cloned --class lvm-san --size 16MiB")
    a.sh("volstore mount cloned /srv/cloned; echo first >/srv/cloned/file; sync -f /srv/cloned")
    clone = clones.clone_of(a)
    clone.boot()
    clones.keeps(cluster, a, clone)
    assert "If this machine is a clone" in clone.run("volstore mount --wait 5s cloned /srv/cloned").stdout
    assert (has_volume(a), has_volume(clone)) == (True, False)

    # The owner keeps the clone instead, but only pauses the host.
    a.sh("echo second >>/srv/cloned/file; sync -f /srv/cloned")
    a.sh("systemd-run -q -u user -p Type=exec -p WorkingDirectory=/srv/cloned sleep 3000")
    a.pause(True)
    clone.reboot()
    until(lambda: clone.run("cat /srv/cloned/file").stdout == "first\nsecond\n", "the clone has the volume")
    a.wake()
    clones.keeps(cluster, clone, a)
    until(lambda: not has_volume(a), "the host has given the disk up")
    assert a.run("systemctl is-active user").stdout == "failed\n"

    cure = re.search(r"`(volstore setup remove.*?)`", clones.problem(cluster))[1]
    assert "Change nothing in the cluster" in a.sh(f"{cure} --yes")
    clones.is_forgotten(cluster)
    clone.sh("volstore unmount cloned")


def test_the_clone_of_a_holder_starts_no_copy_and_doesnt_disturb_the_service(replicas):
    clone = clones.clone_of(replicas.hosts["a"])
    holder, _ = replicas.with_holder("a")  # The pause for the image may have moved the service.
    run = replicas.writes(holder)
    try:
        clone.boot()
        clones.keeps(replicas.cluster, holder, clone)
        replicas.stays(lambda: replicas.drbd(clone).connection == "Unconfigured", "the clone has no DRBD device")
        assert f" {PATH} " not in clone.sh("cat /proc/mounts")
        assert not replicas.has_address(clone)
    finally:
        clone.power_cut()
    assert replicas.writes(holder) == run
    replicas.compare_copies()
    clones.is_forgotten(replicas.cluster)
