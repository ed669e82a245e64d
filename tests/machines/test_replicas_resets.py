"""Only a sick host resets itself, and its owner learns of that. The host `a` has a pool file, and `b` a spare disk."""

import re
import time

import pytest

from tests.machines.disks import STALLS

NAS_UNIT = "[Unit]\nConditionPathIsMountPoint=/mnt/nas\n[Service]\nExecStart=/bin/true\n"
ERROR = "echo planted > /sys/fs/ext4/vda/trigger_fs_error"


def life_of(replicas, host):
    return host.boots, host.resets(), replicas.on(host, "pgrep -f '[r]eplicated.reset'")


def said(replicas, kind, host):
    health = replicas.cluster.api("GET", "/v1/operator/health")
    found = (one["Text"] for one in health["Notices"] + health["Details"] if one["Kind"] == kind)
    return next((text for text in found if re.search(f"(host|node) {host.name} ", text)), "")


def test_an_orderly_reboot_is_no_crash_and_a_power_cut_is_one(replicas):
    _, standby = replicas.settle()
    standby.reboot()
    replicas.settle()
    assert said(replicas, "host-crashed", standby) == ""
    standby.boot()
    replicas.settle()
    assert "It may have lost power" in said(replicas, "host-crashed", standby)
    assert f"host {standby.name} ended without a shutdown" in replicas.hub("volstore status")


@pytest.mark.parametrize("stall", STALLS)
@pytest.mark.parametrize("name", "ab")
def test_a_holder_whose_disk_stalls_is_reset_and_health_says_why(replicas, name, stall):
    holder, standby = replicas.with_holder(name)
    resets, began = holder.resets(), time.monotonic()
    STALLS[stall](holder.root_disk if name == "a" else holder.own_disk)
    replicas.until(lambda: holder.resets() > resets, f"{name} has ended itself")
    ended = time.monotonic() - began
    replicas.serves(standby)
    print(f"{name} ended after {ended:.0f} s; the other wrote after {time.monotonic() - began:.0f} s")  # noqa: T201
    holder.boot()
    replicas.compare_copies()
    assert "had stopped ending" in said(replicas, "host-crashed", holder)


def test_a_standby_whose_spare_disk_hangs_is_not_reset(replicas):
    a, b = replicas.with_holder("a")
    before = life_of(replicas, a), life_of(replicas, b)
    b.own_disk.hang()
    replicas.goes_on_alone(a)
    time.sleep(70)
    b.own_disk.wake()
    replicas.compare_copies()
    assert (life_of(replicas, a), life_of(replicas, b)) == before


def test_a_slow_disk_under_many_writers_resets_nothing(replicas):
    a, _ = replicas.with_holder("a")
    before = life_of(replicas, a)
    synced = "timeout 100 dd if=/dev/zero of=/filler/$n bs=64k oflag=dsync"
    a.root_disk.limit(bps=4 * 2**20, iops=100)
    try:
        load = f"mkdir /filler; for n in 1 2 3 4 5 6 7 8; do {synced} & done; head -c 300M /dev/zero >/filler/big; wait"
        replicas.on(a, load)
    finally:
        a.root_disk.limit()
    replicas.on(a, "rm -r /filler")
    replicas.compare_copies()
    assert life_of(replicas, a) == before


def test_a_nas_that_is_away_under_a_units_condition_resets_nothing(replicas):
    a, b = replicas.with_holder("a")
    before = life_of(replicas, a)
    b.write("/etc/exports", "/export 10.0.0.0/16(rw,no_root_squash,no_subtree_check)\n")
    replicas.on(b, "mkdir -p /export; systemctl start rpcbind.socket nfs-server")
    a.write("/run/systemd/system/nightly.service", NAS_UNIT)
    replicas.on(a, f"mkdir -p /mnt/nas; mount -o hard,vers=3,nolock,noac {b.address}:/export /mnt/nas")
    replicas.on(b, "systemctl stop nfs-server")
    try:
        replicas.on(a, "systemctl start nightly &>/dev/null &")
        time.sleep(140)  # Longer than the 2 minutes that earlier releases gave systemd's watchdog.
        assert "nfs" in replicas.on(a, "cat /proc/1/stack")
        replicas.serves(a)
    finally:
        replicas.on(b, "systemctl start nfs-server")
    replicas.on(a, "umount /mnt/nas")
    replicas.on(b, "systemctl stop nfs-server")
    assert life_of(replicas, a) == before


def test_an_error_of_the_file_system_ends_the_host_only_once_and_health_reports_it(replicas):
    """This comes last, because the lab's guests don't repair their root at a boot."""
    _, a = replicas.with_holder("b")
    boots, resets = a.boots, a.resets()
    replicas.on(a, f"(sleep 1; {ERROR}) &>/dev/null &")
    a.wait_for_boot(boots)
    assert a.resets() == resets + 1
    replicas.compare_copies()
    assert "on /dev/vda of node a has recorded errors" in said(replicas, "node-file-system", a)
    before = life_of(replicas, a)
    replicas.on(a, f"{ERROR}; sleep 10")
    assert life_of(replicas, a) == before
    replicas.on(a, f"mount -o remount,errors=remount-ro /; {ERROR}")
    time.sleep(20)
    assert (a.boots, a.resets()) == before[:2]
