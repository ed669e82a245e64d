"""The node agent notices that it can't write its records, on a file system of the test's own."""

import subprocess
import sys

from tests.hosts.csi.world import needs_root

_LOOK = "import sys; from volstore.hosts.node.own_disk import why_unwritable; print(why_unwritable(sys.argv[1]))"
_STEPS = """mount -t tmpfs -o size=1M,nr_inodes=3 none $0; "$@"
fallocate -l 1M $0/large; "$@"
truncate -s 0 $0/large $0/last; "$@"
mount -o remount,ro $0; "$@"
"""
_ERRORS = """truncate -s 200M $0.img; mkfs.ext4 -q $0.img; mount -o loop,errors=continue $0.img $0
trigger=/sys/fs/ext4/$(basename $(findmnt -no SOURCE $0))/trigger_fs_error
echo harmless >$trigger; "$@"
mount -o remount,errors=remount-ro $0; echo fatal >$trigger; "$@"
"""
_DAMAGED = "import sys; from volstore.hosts.node.own_disk import damaged_device; print(damaged_device(sys.argv[1]))"
_REPAIR = """truncate -s 200M $0.img; mkfs.ext4 -q $0.img; mount -o loop,errors=continue $0.img $0; "$@"
device=$(findmnt -no SOURCE $0); echo harmless >/sys/fs/ext4/${device#/dev/}/trigger_fs_error; sync -f $0
umount $0; mount -o loop $0.img $0; "$@"
umount $0; fsck.ext4 -a $0.img >&2 || [ $? = 1 ]; mount -o loop $0.img $0; "$@"
"""


@needs_root
def test_recorded_errors_are_named_until_the_check_of_a_boot_has_repaired_them(tmp_path):
    (disk := tmp_path / "disk").mkdir()
    command = ["unshare", "-m", "sh", "-ec", _REPAIR, disk, sys.executable, "-c", _DAMAGED, disk]
    before, damaged, repaired = subprocess.check_output(command, text=True, timeout=120).splitlines()
    assert (before, damaged.rstrip("0123456789"), repaired) == ("", "/dev/loop", "")


@needs_root
def test_a_disk_without_blocks_or_inodes_and_a_read_only_disk_are_named(tmp_path):
    command = ["unshare", "-m", "sh", "-ec", _STEPS, tmp_path, sys.executable, "-c", _LOOK, tmp_path]
    said = subprocess.check_output(command, text=True, timeout=120).splitlines()
    assert said == ["", *(f"the disk of {tmp_path} is {word}" for word in ("full", "full", "read-only"))]


@needs_root
def test_an_ext4_is_named_once_it_has_given_up(tmp_path):
    (disk := tmp_path / "disk").mkdir()
    command = ["unshare", "-m", "sh", "-ec", _ERRORS, disk, sys.executable, "-c", _LOOK, disk]
    harmless, fatal = subprocess.check_output(command, text=True, timeout=120).splitlines()
    assert harmless == ""
    assert fatal in (f"the disk of {disk} is {word}" for word in ("read-only", "failing"))  # Kernels differ.
