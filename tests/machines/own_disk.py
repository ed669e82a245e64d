"""A guest's own disk, behind a layer of the device mapper that can fail or hang. A boot makes it work again."""

import os

from tests.machines.cluster import OWN_DISK_BYTES

DEVICE = "/dev/mapper/own"
_OFFSET = 2048
"""The layer begins at this sector, so that LVM can't find the volume group on the disk below it."""
_SECTORS = OWN_DISK_BYTES // 512 - _OFFSET
_UNIT = """\
[Unit]
DefaultDependencies=no
After=systemd-udevd.service
Before=sysinit.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=modprobe dm_mod
ExecStart=udevadm wait {disk}
ExecStart=dmsetup create own /etc/own-disk

[Install]
WantedBy=sysinit.target
"""


def install(guest):
    """Gives the guest DEVICE, with the volume group vg0."""
    disk = f"/dev/disk/by-id/virtio-own-{guest.name}"
    guest.write("/etc/own-disk", f"0 {_SECTORS} linear {disk} {_OFFSET}\n")
    guest.write("/etc/systemd/system/own-disk.service", _UNIT.format(disk=disk))
    guest.sh(f"systemctl enable --no-reload own-disk; systemctl start own-disk; vgs vg0 || vgcreate vg0 {DEVICE}; sync")


def _load(guest, table):
    guest.sh(f"dmsetup load own {table}; dmsetup resume --noudevsync --nolockfs own", timeout=60)


def fail(guest):
    _load(guest, f"--table '0 {_SECTORS} error'")


def hang(guest):
    guest.sh("dmsetup suspend --noudevsync --nolockfs own", timeout=60)


def restore(guest):
    """The disk works again, with the content that it had."""
    _load(guest, "/etc/own-disk")


def swap_for_blank(guest):
    """Also switches the guest off."""
    guest.power_cut()
    for size in (0, OWN_DISK_BYTES):
        os.truncate(guest.lab.work / f"own-{guest.name}", size)
