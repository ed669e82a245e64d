"""LVM volumes on hosts that lack a disk, lose a device, or boot without their storage."""

import json
import re
from functools import partial

import pytest

from tests.machines import lvm
from tests.machines.cluster import until
from tests.machines.lab import SAN, at_once

TARGET = "iqn.2026-01.test.lab:"

SET_UP = lvm.shared_hosts


@pytest.fixture
def hosts(cluster):
    return lvm.shared_hosts(cluster)


def test_a_host_that_lacks_a_disk_changes_nothing_and_a_flagged_disk_is_named_with_its_cure(cluster, hosts):
    a, b = hosts
    for lun, size in (("near", 64), ("far", 256)):
        cluster.lab.lun(lun, size * 2**20)
    near, _ = at_once(*(partial(cluster.log_in, guest, "near") for guest in hosts))
    a.sh(f"vgcreate --metadatasize 16m two {near}")
    cluster.nodes("--lvm two --shared")
    (other,) = lvm.create_directly(a, "two", ["other"])

    far = cluster.log_in(a, "far")
    a.sh(f"vgextend --metadatasize 16m two {far}")
    until(lambda: not lvm.is_healthy(cluster, b, "two"), "the host that lacks the new disk is unhealthy")
    cluster.log_in(b, "far")
    until(lambda: lvm.is_healthy(cluster, b, "two"), "that host is healthy again")
    cluster.sh("volstore volume create f-far --class lvm-two --size 64MiB")

    sequence = b.sh("vgs --noheadings -o vg_seqno two")
    a.sh(f"iscsiadm -m node -T {TARGET}far -u")
    (answer,) = json.loads(a.sh(lvm.calling("two", [("DeleteVolume", {"volume_id": other})])))
    assert "doesn't see all disks" in answer["error"]
    assert b.sh("vgs --noheadings -o vg_seqno two") == sequence
    cluster.sh("volstore volume create f-new --class lvm-two --size 8MiB")
    until(lambda: not lvm.is_healthy(cluster, a, "two"), "the host is unhealthy")
    until(lambda: any("node a" in text for text in lvm.problems(cluster, "storage-fault")), "health names it")
    b.sh("volstore mount f-far /srv/far; echo first >/srv/far/f; volstore unmount f-far")

    a.sh(f"lvremove -y two/{other}")  # This is what a plugin of 0.3.0 does.
    cluster.log_in(a, "far")

    def cure():
        said = "\n".join(lvm.problems(cluster, "storage-fault"))
        return re.search(r"from (node b|nodes a, b), .*`(vgextend --restoremissing .*?)`", said)

    b.sh(until(cure, "health names the flag")[2])
    until(lambda: lvm.is_healthy(cluster, a, "two") and not lvm.problems(cluster, "storage-fault"), "all is well")
    assert a.sh("volstore mount f-far /srv/far >/dev/null 2>&1; cat /srv/far/f") == "first\n"
    a.sh("volstore unmount f-far")


def test_a_mount_of_a_damaged_file_system_prints_the_repair(cluster, hosts):
    a, _ = hosts
    cluster.sh("volstore volume create f-damaged --class lvm-san --size 16MiB")
    name = "san/" + cluster.api("GET", "/v1/volume/csi/f-damaged")["ExternalID"]
    a.sh("volstore mount f-damaged /srv/damaged; echo kept >/srv/damaged/kept")
    a.sh(f"volstore unmount f-damaged; lvchange -ay -K {name}; {lvm.damaging(f'/dev/{name}')}; lvchange -an {name}")
    refused = a.run("volstore mount --wait 40s f-damaged /srv/damaged").stdout
    until(lambda: "f-damaged" not in a.sh("volstore mounts"), "the failed mount is undone")
    a.sh(f"set +e; {lvm.repair_in(refused)}")
    assert a.sh("volstore mount f-damaged /srv/damaged >/dev/null 2>&1; cat /srv/damaged/kept") == "kept\n"
    a.sh("volstore unmount f-damaged")


def test_the_path_of_a_deactivated_block_volume_leads_to_no_other_volume(cluster, hosts):
    a, _ = hosts
    for name in ("f-ours", "f-theirs"):
        lvm.create_from_file(cluster, name, "san", "8MiB", attachment="block-device")
    a.sh("volstore mount f-ours /srv/ours; printf ours >/srv/ours")
    a.sh("systemctl stop volstore-node; vgchange -an san; lvcreate -y -n by_hand -L 4m san")
    assert "No such device" in a.run("printf broken >/srv/ours").stdout
    a.sh("lvremove -y san/by_hand; systemctl start volstore-node")
    a.sh("volstore mount f-theirs /srv/theirs; printf theirs >/srv/theirs")
    until(lambda: "its device is gone" in cluster.run("volstore operator health").stdout, "health says so")
    assert "Permission denied" in a.run("printf broken >/srv/ours").stdout
    a.sh("volstore unmount f-ours; volstore mount f-ours /srv/ours")
    assert a.sh("head -c 4 /srv/ours; head -c 6 /srv/theirs") == "ourstheirs"

    a.sh("vgchange -an san")
    until(lambda: "Permission denied" in a.run("head -c 1 /srv/theirs").stdout, "the path is blocked")
    a.sh("volstore unmount f-ours; volstore unmount f-theirs")


def test_a_dead_target_delays_no_other_storage_and_its_volumes_leave_after_a_boot(cluster, hosts):
    a, b = hosts
    cluster.lab.lun("dead")
    disk, _ = at_once(*(partial(cluster.log_in, guest, "dead") for guest in hosts))
    settings = f"iscsiadm -m node -T {TARGET}dead -o update -n"
    a.sh(f"vgcreate dead {disk}; {settings} node.startup -v automatic")
    cluster.nodes("--lvm dead --shared")
    for name, group in (("f-held", "dead"), ("f-dead", "dead"), ("f-well", "san")):
        cluster.sh(f"volstore volume create {name} --class lvm-{group} --size 16MiB")

    # At an orderly shutdown, a volume leaves before its disk does.
    a.reboot()
    a.sh("mkdir /srv/held; mount -t volstore -o _netdev f-held /srv/held; echo kept >/srv/held/f")
    a.sh("systemctl poweroff --no-block")
    until(lambda: not a.is_on, "the host is off")
    assert b.sh("volstore mount f-held /srv/held >/dev/null 2>&1; cat /srv/held/f") == "kept\n"
    b.sh("volstore unmount f-held")
    a.boot()
    stops = a.sh("journalctl -b -1 -o cat -u volstore-lvm@dead -u open-iscsi | grep ^Stop")
    assert stops.index("Stopped volstore-lvm@dead") < stops.index("Stopping open-iscsi"), stops

    a.sh("volstore mount f-dead /srv/dead; echo first >/srv/dead/f; sync")
    a.sh("echo 3000 | tee /sys/class/iscsi_session/*/recovery_tmo")  # Each read of the disk waits for so long.
    silence = f"blackhole from {SAN} to {a.address}"
    cluster.lab.in_hub(f"ip rule add {silence}")
    try:
        until(lambda: not lvm.is_healthy(cluster, a, "dead"), "the plugin is unhealthy")
        lvm.create_directly(a, "san", ["beside"])
        a.sh("volstore mount f-well /srv/well; echo well >/srv/well/f; sync -f /srv/well")

        a.boot()
        began, gave_up = (
            int(a.sh(f"systemctl show --value -p {moment}TimestampMonotonic {unit}"))
            for moment, unit in (("InactiveExit", "volstore-node"), ("StateChange", "open-iscsi"))
        )
        assert began < gave_up
        until(lambda: a.run("cat /srv/well/f").stdout == "well\n", "the other volume is back")
        cause = "plugin lvm-dead on node a can't be reached: "
        until(lambda: cause in "".join(lvm.problems(cluster, "storage-fault")), "health names the cause")
        a.sh("volstore unmount f-dead; volstore unmount f-well")
        assert b.sh("volstore mount f-dead /srv/dead >/dev/null 2>&1; cat /srv/dead/f") == "first\n"
        b.sh("volstore unmount f-dead")
    finally:
        cluster.lab.in_hub(f"ip rule del {silence}")
        a.sh(f"{settings} node.startup -v manual")
