"""Volumes in the thin pool of one host, set up by `volstore setup node --lvm VG`."""

import os
import re

import pytest

from tests.machines import lvm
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
    cluster.sh("volstore volume delete t-back; volstore volume bin empty --yes t-clone t-back")
    until(lambda: lvm.logical_volumes(host, "own") == ["volstore-pool"], "only the pool is left")


def test_health_warns_before_the_pool_is_full_and_a_new_volume_shows_no_old_data(cluster, host):
    lvm.create_from_file(cluster, "t-full", "own", "400MiB", attachment="block-device")
    host.sh("volstore mount t-full /srv/full; yes | dd of=/srv/full bs=1M count=370 iflag=fullblock oflag=direct")
    host.sh("volstore unmount t-full")
    (warning,) = until(lambda: lvm.problems(cluster, "storage-nearly-full"), "health warns, without a mount")
    assert "lvextend --size +SIZE own/volstore-pool" in warning
    cluster.sh("volstore volume delete t-full")

    lvm.create_from_file(cluster, "t-new", "own", "8MiB", attachment="block-device")
    # A small write takes a whole block of the pool, whose rest had the deleted volume's data.
    host.sh("volstore mount t-new /srv/new; dd if=/dev/zero of=/srv/new bs=4k count=1 oflag=direct")
    host.sh("cmp -n 8M /srv/new /dev/zero; volstore unmount t-new")
    cluster.sh("volstore volume delete t-new")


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
    pool, stopping = "own-volstore--pool", "systemctl stop volstore-lvm@own; vgchange -an own"
    cluster.sh("volstore volume create t-check --class lvm-own --size 16MiB")
    host.sh("volstore mount t-check /srv/check; echo first >/srv/check/f; volstore unmount t-check")

    def is_writable():
        return " rw " in host.run(f"dmsetup status {pool}-tpool").stdout

    def faults():
        """For a plugin that can't start, health names this command."""
        return [
            *lvm.problems(cluster, "storage-fault"),
            *cluster.sh("volstore plugin status --verbose lvm-own").split("\n"),
        ]

    def printed_repair(cause):
        host.sh("systemctl start volstore-lvm@own")
        fault = until(lambda: next((text for text in faults() if cause in text), None), cause)
        assert not is_writable()
        return "; ".join(command for command in re.findall("`(.*?)`", fault) if "SIZE" not in command)

    def erase_block_named_at(byte):
        superblock = int(host.sh(f"dmsetup table {pool}_tmeta").split()[-1]) // 8
        reading = f"dd if={lvm.DISK}1 bs=4k skip={superblock} count=1 iflag=direct status=none"
        block = superblock + int(host.sh(f"{stopping} >/dev/null; {reading} | od -An -tu8 -j{byte} -N8").split()[-1])
        host.sh(f"dd if=/dev/zero of={lvm.DISK}1 bs=4k seek={block} count=1 oflag=direct")

    def follow_health(cause):
        host.sh(printed_repair(cause))
        until(lambda: is_writable() and not lvm.problems(cluster, "storage-fault"), "the pool works again")
        until(lambda: lvm.is_healthy(cluster, host, "own"), "the plugin is healthy")
        assert host.sh("volstore mount t-check /srv/check >/dev/null 2>&1; cat /srv/check/f") == "first\n"
        host.sh("volstore unmount t-check")

    lvm.flag_pool(host, "own")
    host.sh(stopping)
    follow_health("metadata_read_only")

    erase_block_named_at(80)  # The superblock names the counts of the data blocks there, which a repair can rebuild.
    follow_health("Check of pool own/volstore-pool failed")

    erase_block_named_at(328)  # That is the list of the pool's volumes.
    assert host.run(printed_repair("Check of pool own/volstore-pool failed")).returncode != 0
    assert (is_writable(), host.run("systemctl is-active volstore-lvm@own").stdout.strip()) == (False, "inactive")
    assert "volstore-pool_meta0" in lvm.logical_volumes(host, "own")
