"""Volumes on a disk that two hosts see, set up by `volstore setup node --lvm VG --shared`."""

import json
import os
import time
from functools import partial

import pytest

from tests.machines import lvm
from tests.machines.cluster import until
from tests.machines.lab import SAN, at_once

SET_UP = lvm.shared_hosts


@pytest.fixture
def hosts(cluster):
    return lvm.shared_hosts(cluster)


def metadata(cluster):
    """The first mebibyte of the group's disk has all of its metadata."""
    with cluster.shared_disks[0].open("rb") as disk:
        return disk.read(2**20)


@pytest.mark.short_scenario
def test_a_volume_moves_with_its_data_and_grows_while_it_is_mounted(cluster, hosts):
    a, b = hosts
    cluster.sh("volstore volume create l1 --class lvm-san --size 64MiB")
    before = metadata(cluster)
    assert a.sh("volstore mount l1 /srv/l1 >/dev/null 2>&1; ls /srv/l1; echo first >/srv/l1/f") == ""
    assert "No space left" in a.run("fallocate -l 70M /srv/l1/large; rm /srv/l1/large").stdout
    assert (lvm.active(a, cluster, "l1"), lvm.active(b, cluster, "l1")) == (True, False)
    a.sh("volstore unmount l1")
    assert b.sh("volstore mount l1 /srv/l1 >/dev/null 2>&1; cat /srv/l1/f") == "first\n"
    assert (lvm.active(a, cluster, "l1"), lvm.active(b, cluster, "l1")) == (False, True)
    assert metadata(cluster) == before

    cluster.sh("volstore volume expand l1 --size 128MiB")
    until(lambda: lvm.mebibytes(b, "/srv/l1") > 100, "the file system has grown")
    b.sh("volstore unmount l1")


def test_block_and_xfs_volumes_grow_on_either_host_and_never_show_old_data(cluster, hosts):
    with cluster.shared_disks[0].open("r+b") as disk:  # only where no volume lies: LVM allocates from the start
        free = hosts[0].sh("pvs --noheadings --nosuffix --units b -o pv_used -S vg_name=san 2>/dev/null")
        assert len(hosts[0].sh("pvs --noheadings --segments -o pvseg_start -S 'vg_name=san,segtype=free'").split()) == 1
        disk.seek(2**20 + int(free))
        disk.write(b"old data" * 2**23)
    lvm.create_from_file(cluster, "l-raw", "san", "16MiB", attachment="block-device")
    for guest, size in zip(hosts, (32, 48), strict=True):
        guest.sh("volstore mount l-raw /srv/raw")
        cluster.sh(f"volstore volume expand l-raw --size {size}MiB")
        until(lambda: int(guest.sh("blockdev --getsize64 /srv/raw")) == size * 2**20, "the device has grown")  # noqa: B023
        guest.sh(f"cmp -n {size}M /srv/raw /dev/zero; volstore unmount l-raw")

    lvm.create_from_file(cluster, "l-xfs", "san", "300MiB", fs_type="xfs")
    b = hosts[1]
    assert b.sh("volstore mount l-xfs /srv/xfs >/dev/null 2>&1; findmnt -no FSTYPE /srv/xfs") == "xfs\n"
    cluster.sh("volstore volume expand l-xfs --size 400MiB")
    until(lambda: lvm.mebibytes(b, "/srv/xfs") > 310, "xfs has grown")
    b.sh("volstore unmount l-xfs")
    cluster.sh("volstore volume delete l-raw; volstore volume delete l-xfs; volstore volume bin empty l-raw l-xfs")
    assert not [name for name in lvm.logical_volumes(b, "san") if "l_raw" in name or "l_xfs" in name]


def test_many_creates_on_two_hosts_at_once_lose_none(hosts):
    before = lvm.logical_volumes(hosts[0], "san")
    creates = [
        partial(lvm.create_directly, guest, "san", ["both", *(f"{guest.name}{number}" for number in range(8))])
        for guest in hosts
    ]
    of_a, of_b = at_once(*creates)
    assert (of_a[0], len({*of_a, *of_b})) == (of_b[0], 17)
    for guest in hosts:
        assert sorted(lvm.logical_volumes(guest, "san")) == sorted({*before, *of_a, *of_b})
        guest.sh("vgck san; ! ls /dev/mapper | grep unfinished")


def begin_create(guest, name):
    """Returns a function that says whether the create has succeeded."""
    guest.sh(f"({lvm.calling('san', [lvm.create_call(name)])}) >/run/{name}.json &")
    until(lambda: guest.sh("ls /run/volstore/tickets"), "the host waits for the turn")
    return lambda: "volume" in json.loads(guest.sh(f"cat /run/{name}.json") or "[{}]")[0]


def test_a_host_that_is_paused_within_an_lvm_command_keeps_the_turn(cluster, hosts):
    a, b = hosts
    cluster.sh("volstore volume create l-other --class lvm-san --size 16MiB")
    command = lvm.stop_within_lvcreate(a, "san", "paused")
    before = metadata(cluster)
    a.pause(True)
    try:
        is_made = begin_create(b, "after-pause")
        until(lambda: any("node a is down" in text for text in lvm.problems(cluster, "turn-stuck")), "health says so")
        b.sh("volstore mount l-other /srv/other; volstore unmount l-other")
    finally:
        a.pause(False)

    a.sh("systemctl kill --kill-whom=main -s KILL volstore-lvm@san volstore-node")
    until(lambda: a.run("volstore mounts").returncode == 0, "the node agent runs again")
    until(lambda: not any("is down" in text for text in lvm.problems(cluster, "turn-stuck")), "a is back")
    time.sleep(10)  # nothing may happen, so there is no condition to wait for
    assert (is_made(), metadata(cluster) == before) == (False, True)

    a.sh(f"kill -CONT {command}")
    until(is_made, "b has had its turn")
    names = [*lvm.create_directly(a, "san", ["paused"]), *lvm.create_directly(b, "san", ["after-pause"])]
    assert set(names) <= set(lvm.logical_volumes(b, "san"))
    assert not [name for name in lvm.logical_volumes(b, "san") if "unfinished" in name]


def test_the_next_boot_hands_the_turn_on_and_activates_no_volume(cluster, hosts):
    a, b = hosts
    lvm.stop_within_lvcreate(a, "san", "cut")
    a.power_cut()
    is_made = begin_create(b, "after-boot")
    until(lambda: lvm.problems(cluster, "turn-stuck"), "health says so")
    assert not is_made()
    a.boot()
    until(is_made, "b has had its turn")
    assert "san-" not in a.sh("vgchange -ay san >/dev/null; ls /dev/mapper")


def test_a_volume_leaves_a_host_that_has_lost_its_storage_and_can_return(cluster, hosts):
    a, b = hosts
    cluster.lab.lun("lvm")
    disk, _ = at_once(*(partial(cluster.log_in, guest, "lvm") for guest in hosts))
    a.sh(f"vgcreate i-scsi {disk}; echo 5 | tee /sys/class/iscsi_session/*/recovery_tmo")  # the default is 120 s
    cluster.nodes("--lvm i-scsi --shared")
    cluster.sh("volstore volume create l-away --class lvm-i-scsi --size 32MiB")
    a.sh("volstore mount l-away /srv/away; echo first >/srv/away/f; sync")

    is_healthy = partial(lvm.is_healthy, cluster, a, "i-scsi")
    a.reach(SAN, False)
    try:
        assert a.run("dd if=/dev/zero of=/srv/away/lost count=1 conv=fsync").returncode != 0
        until(lambda: not is_healthy(), "the plugin is unhealthy")
        a.sh("volstore unmount l-away")
        assert not lvm.active(a, cluster, "l-away")
        b.sh("volstore mount l-away /srv/away; echo second >>/srv/away/f; volstore unmount l-away")
        cluster.sh("volstore volume expand l-away --size 64MiB")
    finally:
        a.reach(SAN, True)
    until(is_healthy, "the plugin is healthy again")
    assert a.sh("volstore mount l-away /srv/away >/dev/null 2>&1; cat /srv/away/f") == "first\nsecond\n"
    assert lvm.mebibytes(a, "/srv/away") > 50
    a.sh("volstore unmount l-away")


def test_setup_refuses_what_cannot_work_and_writes_nothing(hosts):
    b = hosts[1]
    b.sh("truncate -s 100M /var/tmp/loop; vgcreate looped $(losetup -f --show /var/tmp/loop)")
    before = b.sh("find /etc/volstore /etc/systemd/system -type f | sort | xargs md5sum; vgs -o +tags,seqno")
    for options, said in {
        "--lvm none": "has no volume group none",
        "--lvm san": "is shared between hosts: add --shared",
        "--lvm looped --shared": "which no other host can see",
    }.items():
        refused = b.run(f"volstore setup node {options}")
        assert (refused.returncode, said in refused.stdout) == (1, True), refused.stdout
    assert b.sh("find /etc/volstore /etc/systemd/system -type f | sort | xargs md5sum; vgs -o +tags,seqno") == before


@pytest.mark.skipif("LAB_DRIVERS" not in os.environ, reason="there is no csi-sanity: name its folder in LAB_DRIVERS")
def test_the_plugin_of_a_shared_group_passes_csi_sanity(hosts):
    lvm.check_sanity(hosts[0], "san")
