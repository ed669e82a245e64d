"""The two kinds of storage that the guide offers for copies, and their faults.

Both kinds can `fail` and `hang`. After `restore` or a boot they work again, with the content that they had.
`swap_for_blank` switches the guest off and loses the content, and `make` begins new storage. `option` is the word for
`volstore setup node --replicated`.
"""

from tests.machines.machine import OWN_DISK_BYTES

FILE = "/var/lib/volstore/replicated.img"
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
# losetup can't change the size limit of an attached device. These are LOOP_GET_STATUS64 and LOOP_SET_STATUS64.
_LIMIT = """import fcntl, sys
status = bytearray(232); fcntl.ioctl(0, 0x4C05, status)
status[32:40] = int(sys.argv[1]).to_bytes(8, sys.byteorder); fcntl.ioctl(0, 0x4C04, status)"""


class PoolFile:
    """A file on the root disk. Its faults spare the rest of that disk, so that the host goes on."""

    group, option = "volstore_file", "1GiB"

    def __init__(self, guest):
        self._guest = guest

    def make(self):
        """There is nothing to do, because `volstore setup node` makes the file."""

    def _at_loop_device(self, script):
        loops = f"$(losetup -nO NAME -j {FILE})"
        self._guest.sh(f"for loop in {loops}; do cd /sys/block/${{loop#/dev/}}; {script}; done", timeout=120)

    def _limit(self, size):
        self._at_loop_device(f"grep -qx {size} loop/sizelimit || python3 -ISc '{_LIMIT}' {size} <$loop")

    def fail(self):
        """The loop device shrinks to one block, so that every access to the pool gives an error."""
        self._limit(4096)

    def hang(self):
        self._at_loop_device("dmsetup suspend --noudevsync --nolockfs $(cat holders/*/dm/name)")

    def restore(self):
        self._limit(0)
        resuming = "dmsetup resume --noudevsync $(cat holders/*/dm/name)"
        self._at_loop_device(f"if grep -qs 1 holders/*/dm/suspended; then {resuming}; fi")

    def swap_for_blank(self):
        self._guest.sh(f"rm {FILE}; sync -f /var/lib")
        self._guest.power_cut()


class SpareDisk:
    """A volume group on the guest's own disk, behind a layer of the device mapper."""

    group = option = "vg0"

    def __init__(self, guest):
        self._guest = guest

    def make(self):
        guest, disk = self._guest, f"/dev/disk/by-id/virtio-{self._guest.own_disk.name}"
        guest.write("/etc/own-disk", f"0 {_SECTORS} linear {disk} {_OFFSET}\n")
        guest.write("/etc/systemd/system/own-disk.service", _UNIT.format(disk=disk))
        guest.sh("systemctl enable --no-reload own-disk; systemctl start own-disk")
        guest.sh("vgs vg0 || vgcreate vg0 /dev/mapper/own; sync")

    def _load(self, table):
        self._guest.sh(f"dmsetup load own {table}; dmsetup resume --noudevsync --nolockfs own", timeout=60)

    def fail(self):
        self._load(f"--table '0 {_SECTORS} error'")

    def hang(self):
        self._guest.sh("dmsetup suspend --noudevsync --nolockfs own", timeout=60)

    def restore(self):
        self._load("/etc/own-disk")

    def swap_for_blank(self):
        self._guest.power_cut()
        self._guest.own_disk.erase()
