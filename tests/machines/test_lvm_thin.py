"""Volumes in the thin pool of one host, set up by `volstore setup node --lvm VG`."""

import os
import re

import pytest

from tests.machines import lvm, thin_damage
from tests.machines.cluster import until


@pytest.fixture
def host(cluster):
    cluster.guest("a").sh(
        f"vgs own || {{ pvcreate -y --setphysicalvolumesize 500M {lvm.DISK}1; vgcreate own {lvm.DISK}1; }}"
    )
    return cluster.node("a", "--lvm own")


def test_snapshots_and_clones_are_of_one_moment_and_outlast_their_source(cluster, host):
    lvm.create_from_file(cluster, "t-source", "own", "300MiB", fs_type="xfs")
    host.sh("volstore mount t-source /srv/source; echo first >/srv/source/f")
    cluster.sh("volstore volume snapshot create t-source t-monday")
    host.sh("echo second >>/srv/source/f")
    cluster.sh("volstore volume create t-clone --clone t-source --class lvm-own --size 400MiB")
    assert host.sh("volstore mount t-clone /srv/clone >/dev/null 2>&1; cat /srv/clone/f") == "first\nsecond\n"
    assert lvm.mebibytes(host, "/srv/clone") > 310
    host.sh("volstore unmount t-source; volstore unmount t-clone")
    cluster.sh("volstore volume create t-back --from-snapshot t-monday --class lvm-own")
    cluster.sh(
        "volstore volume delete t-source; volstore volume delete t-clone; volstore volume snapshot delete t-monday"
    )
    assert host.sh("volstore mount t-back /srv/back >/dev/null 2>&1; cat /srv/back/f") == "first\n"
    host.sh("volstore unmount t-back")
    cluster.sh("volstore volume delete t-back; volstore volume bin empty --yes t-source t-clone t-back")
    until(lambda: lvm.logical_volumes(host, "own") == ["volstore-pool"], "only the pool is left")


def test_health_warns_before_the_pool_is_full_and_a_new_volume_shows_no_old_data(cluster, host):
    lvm.create_from_file(cluster, "t-full", "own", "400MiB", attachment="block-device")
    host.sh("volstore mount t-full /srv/full; yes | dd of=/srv/full bs=1M count=370 iflag=fullblock oflag=direct")
    host.sh("volstore unmount t-full")
    (warning,) = until(lambda: lvm.problems(cluster, "storage-nearly-full"), "health warns, without a mount")
    assert "lvextend --size +SIZE own/volstore-pool" in warning
    cluster.sh("volstore volume delete t-full; volstore volume bin empty --yes t-full")

    lvm.create_from_file(cluster, "t-new", "own", "8MiB", attachment="block-device")
    # A small write takes a whole block of the pool, whose rest had the deleted volume's data.
    host.sh("volstore mount t-new /srv/new; dd if=/dev/zero of=/srv/new bs=4k count=1 oflag=direct")
    host.sh("cmp -n 8M /srv/new /dev/zero; volstore unmount t-new")
    cluster.sh("volstore volume delete t-new; volstore volume bin empty --yes t-new")


def test_a_second_host_cannot_take_the_group(cluster, host):
    other = cluster.guest("b")
    for options, said in {"": "the group of another host", "--shared": "can't be shared"}.items():
        refused = other.run(f"volstore setup node --join {cluster.join_token} --lvm own {options}")
        assert (refused.returncode, said in refused.stdout) == (1, True), refused.stdout
    # As its next boot would. The host's hints are from before the group was made, and a boot drops them.
    assert "own-" not in other.sh("pvscan --cache; vgchange -aay own >/dev/null; ls /dev/mapper")


def test_the_plugin_activates_its_pool_after_a_boot(cluster, host):
    cluster.sh("volstore volume create t-boot --class lvm-own --size 16MiB")
    host.sh("volstore mount t-boot /srv/boot; echo first >/srv/boot/f; volstore unmount t-boot")
    host.reboot()
    until(lambda: host.sh("lvs --noheadings -o data_percent own/volstore-pool").strip(), "the pool can be measured")
    assert host.sh("volstore mount t-boot /srv/boot >/dev/null 2>&1; cat /srv/boot/f") == "first\n"
    host.sh("volstore unmount t-boot")
    cluster.sh("volstore volume delete t-boot; volstore volume bin empty --yes t-boot")


@pytest.mark.skipif("LAB_DRIVERS" not in os.environ, reason="there is no csi-sanity: name its folder in LAB_DRIVERS")
def test_the_plugin_of_a_thin_pool_passes_csi_sanity(host):
    lvm.check_sanity(host, "own")


def test_a_flagged_or_damaged_pool_takes_no_writes_until_the_printed_commands_have_repaired_it(cluster, host):
    """This comes last, because it ends with a damage that loses data."""
    stopping = "systemctl stop volstore-lvm@own; vgchange -an own"
    reading = "volstore mount t-check /srv/check >/dev/null 2>&1; cat /srv/check/f"
    cluster.sh("volstore volume create t-check --class lvm-own --size 16MiB")
    host.sh("volstore mount t-check /srv/check; echo first >/srv/check/f; volstore unmount t-check")
    name = cluster.api("GET", "/v1/volume/csi/t-check")["ExternalID"]

    def is_writable():
        return " rw " in host.run("dmsetup status own-volstore--pool-tpool").stdout

    def printed(cause):
        """For a plugin that can't start, health names `plugin status`. Just after a boot, that finds no plugin."""

        def fault():
            status = cluster.run("volstore plugin status --verbose lvm-own").stdout.split("\n")
            return next((text for text in (*lvm.problems(cluster, "storage-fault"), *status) if cause in text), None)

        return re.search("`(volstore plugin repair-pool .*?)`", until(fault, cause))[1]

    def repair(cause):
        host.sh("systemctl start volstore-lvm@own")
        command = printed(cause)
        assert not is_writable()
        return host.sh(command)

    def works_again():
        until(lambda: not lvm.problems(cluster, "storage-fault"), "the pool has no fault")
        until(lambda: lvm.is_healthy(cluster, host, "own"), "the plugin is healthy")
        assert (host.sh(reading), is_writable()) == ("first\n", True)
        host.sh("volstore unmount t-check")

    lvm.flag_pool(host, "own")
    host.sh(stopping)
    assert "lost nothing" in repair("metadata_read_only")
    works_again()

    host.sh(f"{stopping}; {thin_damage.command('own', 'counts')}")
    assert "lost nothing" in repair("Check of pool own/volstore-pool failed")
    works_again()
    assert "volstore-pool_meta0" not in lvm.logical_volumes(host, "own")

    host.sh(f"{stopping}; {thin_damage.command('own', 'the list of volumes')}")
    assert "blocks may be lost" in repair("Check of pool own/volstore-pool failed")
    host.reboot()
    accepting = printed(f"--accept-loss {name}")
    access = {"mount": {}, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}
    staging = {"volume_id": name, "staging_target_path": "/srv/staged", "volume_capability": access}
    assert "may have lost blocks" in host.sh(lvm.calling("own", [("NodeStageVolume", staging)]))
    host.sh(accepting)
    works_again()

    def sums():
        summing = "volstore mount t-large /srv/large >/dev/null 2>&1; cd /srv/large; md5sum f* || :; cd /"
        return set(host.sh(f"{summing}; volstore unmount t-large >/dev/null").splitlines())

    cluster.sh("volstore volume create t-large --class lvm-own --size 128MiB")
    filling = "head -c 96M /dev/urandom | split -b 4M - /srv/large/f"
    host.sh(f"volstore mount t-large /srv/large; {filling}; volstore unmount t-large")
    large, written = cluster.api("GET", "/v1/volume/csi/t-large")["ExternalID"], sums()
    host.sh(f"{stopping}; {thin_damage.command('own', 'the superblock')}")
    said = repair("Check of pool own/volstore-pool failed")
    for command in re.findall("`(.*?)`", said):
        host.sh(command)
    works_again()
    assert sums() == written

    host.sh(f"{stopping}; {thin_damage.command('own', 'a leaf')}")
    said = repair("Check of pool own/volstore-pool failed")
    assert (large in said, name in said) == (True, False), said
    host.sh(printed(f"--accept-loss {large}"))
    works_again()
    assert 24 - 6 <= len(sums() & written) < 24, "a leaf has at most 16 MiB"
