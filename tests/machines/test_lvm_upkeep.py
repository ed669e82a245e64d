"""LVM volumes while an operator works on their storage, and after accidents to LVM's own metadata."""

import re
from functools import partial

import pytest

from tests.machines import lvm
from tests.machines.cluster import until
from tests.machines.lab import at_once

# Stops the next lvrename when it has committed the new metadata to one of the group's two disks. Without asynchronous
# I/O, LVM writes the text to both disks, then the header that announces it, and then the header that commits it.
HALTING_LVM = """#!/bin/sh
if [ "$1" = lvrename ]; then
  exec strace -o /run/stopped -P {} -P {} -e trace=write -e inject=write:signal=STOP:when=5 /usr/sbin/lvm "$@"
fi
exec /usr/sbin/lvm "$@"
"""


@pytest.fixture
def hosts(cluster):
    return at_once(partial(cluster.guest, "a"), partial(cluster.guest, "b"))


def new_disk(cluster, hosts, name):
    cluster.lab.lun(name, 256 * 2**20)
    return at_once(*(partial(cluster.log_in, guest, name) for guest in hosts))[0]


def moving(source, target):
    """pvmove takes a colon in a disk's path for the beginning of a range of extents."""
    return f"pvmove -i1 $(realpath {source} {target})"


def test_a_group_outlasts_pvresize_pvmove_and_a_power_cut_between_the_commits_to_its_disks(cluster, hosts):
    a, b = hosts
    old, new = (new_disk(cluster, hosts, name) for name in ("old", "new"))
    a.sh(f"pvcreate -y --setphysicalvolumesize 64m {old}; vgcreate care {old}")
    cluster.nodes("--lvm care --shared")
    cluster.sh("volstore volume create u1 --class lvm-care --size 32MiB")
    b.sh("volstore mount u1 /srv/u1; echo first >/srv/u1/f; sync")
    a.sh(f"pvresize {old}")

    def start_the_holders_plugin():
        until(lambda: "96.00m" in a.sh("lvs care"), "the logical volume has grown")
        b.sh("systemctl start volstore-lvm@care")

    # The manual has the plugins stopped for pvresize. A grow waits for a plugin that isn't back yet.
    b.sh("systemctl stop volstore-lvm@care")
    at_once(partial(cluster.sh, "volstore volume expand u1 --size 96MiB"), start_the_holders_plugin)
    assert lvm.mebibytes(b, "/srv/u1") > 70

    b.sh(f"vgextend --metadatasize 16m care {new}; {moving(old, new)}; echo second >>/srv/u1/f; sync")
    a.sh(moving(new, old))  # The manual forbids this, because b has the volume.
    until(lambda: "`pvmove` on another host" in "".join(lvm.problems(cluster, "storage-fault")), "health says so")
    b.sh("volstore unmount u1")

    a.sh("echo 'global { use_aio = 0 }' >>/etc/lvm/lvmlocal.conf")  # LVM ignores this setting in --config.
    a.write("/usr/local/sbin/lvm", HALTING_LVM.format(*a.sh(f"realpath {old} {new}").split()), "755")
    a.sh(f"rm -f /run/stopped; ({lvm.calling('care', [lvm.create_call('cut')])}) >/dev/null &")
    said = until(lambda: a.run("grep -s -e 'stopped by' -e exited /run/stopped").stdout, "lvrename has stopped")
    assert "stopped by SIGSTOP" in said
    a.sh("rm /usr/local/sbin/lvm; sync -f /usr/local/sbin")
    a.power_cut()
    assert "Inconsistent metadata" in b.sh("vgs care")
    assert b.sh("volstore mount u1 /srv/u1 >/dev/null 2>&1; cat /srv/u1/f") == "first\nsecond\n"
    b.sh("volstore unmount u1")
    a.boot()
    made = lvm.create_directly(b, "care", ["cut", "after"])
    assert set(lvm.logical_volumes(b, "care")) == {*made, cluster.api("GET", "/v1/volume/csi/u1")["ExternalID"]}
    assert "WARNING" not in b.sh("vgs care")


def test_a_volume_on_a_multipath_disk_outlasts_the_loss_of_a_path(cluster):
    b = cluster.guest("b")
    disk = new_disk(cluster, [b], "paths")
    b.sh(f"vgcreate paths {disk}")
    cluster.node("b", "--lvm paths --shared")
    cluster.sh("volstore volume create u2 --class lvm-paths --size 32MiB")
    session = re.search(r"\[(\d+)\].*:paths", b.sh("iscsiadm -m session"))[1]
    b.write("/etc/multipath.conf", "defaults {\n find_multipaths yes\n}\n")
    b.sh(f"modprobe dm_multipath; iscsiadm -m session -r {session} -o new; udevadm settle; systemctl start multipathd")
    try:
        until(lambda: "/dev/mapper/" in b.run("vgs -o pv_name paths").stdout, "LVM has the multipath device")
        b.sh("volstore mount u2 /srv/u2; echo first >/srv/u2/f; sync")
        b.sh(f"iscsiadm -m session -r {session} -u; echo second >>/srv/u2/f; sync")
        cluster.sh("volstore volume expand u2 --size 64MiB")
        assert (lvm.is_healthy(cluster, b, "paths"), lvm.mebibytes(b, "/srv/u2") > 45) == (True, True)
        b.sh("volstore unmount u2; volstore mount u2 /srv/u2")
        assert b.sh("cat /srv/u2/f") == "first\nsecond\n"
        b.sh("volstore unmount u2")
    finally:
        b.sh("systemctl stop volstore-lvm@paths multipathd.socket multipathd; multipath -F; rm /etc/multipath.conf")


def test_health_names_a_cure_that_works_when_the_metadata_of_a_thin_pool_is_full(cluster):
    b = cluster.guest("b")
    disk = new_disk(cluster, [b], "thin")
    pool = "--type thin-pool --size 100m --poolmetadatasize 2m --zero y --addtag volstore --name volstore-pool"
    b.sh(f"vgcreate --physicalextentsize 1m thin {disk}; lvcreate {pool} thin")
    cluster.node("b", "--lvm thin")
    cluster.sh("volstore volume create u3 --class lvm-thin --size 32MiB")
    b.sh("volstore mount u3 /srv/u3; echo first >/srv/u3/f; sync")
    # Each thin volume takes a block of the metadata.
    b.sh("for n in $(seq 1000 2000); do dmsetup message thin-volstore--pool-tpool 0 create_thin $n || break; done")
    (fault,) = until(lambda: [text for text in lvm.problems(cluster, "storage-fault") if "thin/" in text], "a fault")
    assert b.run("dd if=/dev/zero of=/srv/u3/lost bs=1M count=4 conv=fsync").returncode != 0
    assert "thin pool" in cluster.run("volstore volume snapshot create u3 u3-monday").stdout

    b.sh("volstore unmount u3; systemctl stop volstore-lvm@thin")
    b.sh("; ".join(re.findall("`(.*?)`", fault)).replace("SIZE", "4m") + "; systemctl start volstore-lvm@thin")
    assert b.sh("volstore mount u3 /srv/u3 >/dev/null 2>&1; echo second >>/srv/u3/f; sync; cat /srv/u3/f") == (
        "first\nsecond\n"
    )
    b.sh("volstore unmount u3")
    cluster.sh("volstore volume snapshot create u3 u3-tuesday")


def test_health_names_a_command_that_frees_a_thin_pool_which_the_bin_fills(cluster):
    b = cluster.guest("b")
    b.sh(f"pvcreate -y --setphysicalvolumesize 100m {lvm.DISK}1; vgcreate --physicalextentsize 1m binned {lvm.DISK}1")
    cluster.node("b", "--lvm binned")
    cluster.sh("volstore volume create u4 --class lvm-binned --size 84MiB")
    b.sh("volstore mount u4 /srv/u4; head -c 70M /dev/zero >/srv/u4/f; volstore unmount u4")
    cluster.sh("volstore volume delete u4")

    def warnings():
        texts = [*lvm.problems(cluster, "storage-nearly-full"), *lvm.problems(cluster, "storage-full")]
        return "".join(text for text in texts if "lvm-binned" in text)

    cluster.sh(until(lambda: re.search("The bin holds [^`]*`(.*?)`", warnings()), "health names the bin")[1])
    assert lvm.logical_volumes(b, "binned") == ["volstore-pool"]
    until(lambda: not warnings(), "the pool has room again")
