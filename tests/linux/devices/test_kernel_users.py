"""The uses of a block device that no open file shows. A folder stands in for /sys and /proc."""

import pytest

from volstore.linux.devices import kernel_users
from volstore.linux.devices.kernel_users import Device, kernel_uses


@pytest.mark.parametrize(
    ("file", "content", "is_used"),
    [
        ("sys/dev/block/147:7800/holders/dm-3", "", True),
        ("sys/dev/block/147:7801/holders/dm-3", "", False),
        ("sys/fs/btrfs/0a/devices/drbd7800", "", True),
        ("proc/swaps", "Filename Type\n{0}/other file\n\n{0}/db/swap file\n", True),
        ("proc/fs/nfs/exports", "{0}/db *(rw)\n", True),
        ("var/lib/nfs/etab", "{0}/db/share *(rw)\n", True),
        ("var/lib/nfs/etab", "{0}/db2 *(rw)\n", False),
        ("sys/kernel/config/target/core/fileio_0/a/udev_path", "{0}/db/image\n", True),
        ("sys/kernel/config/nvmet/subsystems/a/namespaces/1/device_path", "{0}/db/image\n", True),
        ("sys/block/loop0/loop/backing_file", "{0}/db/image\n", True),
        ("sys/block/loop0/loop/backing_file", "{0}/db2/image\n", False),
    ],
)
def test_each_part_of_the_kernel_that_can_write_counts(tmp_path, monkeypatch, file, content, is_used):
    monkeypatch.setattr(kernel_users, "Path", lambda first, *more: tmp_path.joinpath(first.lstrip("/"), *more))
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).write_text(content.format(tmp_path))
    assert kernel_uses(Device("drbd7800", "147:7800", (f"{tmp_path}/bind", f"{tmp_path}/db"))) == is_used
