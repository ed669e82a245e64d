"""Zeroes a part of a stopped thin pool's metadata. A guest runs this file as `thin_damage.py VG PART`."""

import os
import struct
import subprocess
import sys

BLOCK, INTERNAL = 4096, 1


def command(group, part):
    return f"python3 -IS /opt/source/tests/machines/thin_damage.py {group} '{part}'"


def _children(metadata, block):
    """Returns whether the node of a tree is internal, and its values."""
    flags, _, entries, most = struct.unpack_from("<IQII", metadata, block * BLOCK + 4)
    return flags == INTERNAL, struct.unpack_from(f"<{entries}Q", metadata, block * BLOCK + 32 + 8 * most)


def blocks_of(metadata, part):
    """A repair can rebuild "counts". "a leaf" has mappings of the newest volume, which needs over 16 MiB of data."""
    if part == "everything":
        return range(len(metadata) // BLOCK)
    if part == "the superblock":
        return [0]
    (root,) = struct.unpack_from("<Q", metadata, {"counts": 80, "a leaf": 320, "the list of volumes": 328}[part])
    if part != "a leaf":
        return [root]
    is_internal, leaves = _children(metadata, _children(metadata, root)[1][-1])
    assert is_internal
    return [leaves[len(leaves) // 2]]


def main(group, part):
    """LVM activates the metadata only for reading, so this makes a device of its own with the same table."""
    name = f"{group}-volstore--pool_tmeta"
    copying = f"lvchange -y -ay {group}/volstore-pool_tmeta && dmsetup table {name} | dmsetup create damaged"
    subprocess.run(f"{copying} && dmsetup remove --retry {name}", shell=True, check=True)
    with open("/dev/mapper/damaged", "r+b", buffering=0) as device:  # noqa: PTH123
        for block in blocks_of(device.read(), part):
            os.pwrite(device.fileno(), bytes(BLOCK), block * BLOCK)
        os.fsync(device.fileno())
    subprocess.run(["dmsetup", "remove", "--retry", "damaged"], check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
