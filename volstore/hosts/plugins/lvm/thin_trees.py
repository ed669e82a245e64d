"""Reads the trees of a thin pool's metadata, and steps over the blocks that are damaged.

Since version 1.0, thin_repair and thin_dump take a tree only whole, so one damaged block would cost a whole volume. The
format is that of the kernel's dm-thin-metadata.c and dm-btree-internal.h.
"""

import errno
import os
import struct
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

BLOCK = 4096
SUPERBLOCK_SALT, NODE_SALT = 160774, 121107
INTERNAL, LEAF = 1, 2
SUPERBLOCK = struct.Struct("<44xIQ8xQ248xQ8xI")
NODE = struct.Struct("<4xIQIII4x")
TIME_BITS = 24
_ALL_KEYS = range(2**64)
_DEEPEST = 16


class Superblock(NamedTuple):
    """`time` rises with each snapshot. The size of a data block is in sectors."""

    time: int
    transaction: int
    data_blocks: int
    root: int
    data_block_size: int


class Run(NamedTuple):
    """`length` blocks of a volume, from `origin` on, lie in the pool's data from `data` on."""

    origin: int
    data: int
    length: int
    time: int


def _crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


_CRC_TABLE = [_crc_of_byte(byte) for byte in range(256)]


def checksum(content: bytes, salt: int) -> int:
    """CRC-32C without its last inversion. The standard library has only another CRC."""
    crc = 0xFFFFFFFF
    for byte in content:
        crc = crc >> 8 ^ _CRC_TABLE[crc & 0xFF ^ byte]
    return crc ^ salt


class Trees:
    """The metadata in the open file `descriptor`. The methods raise OSError."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._blocks = os.lseek(descriptor, 0, os.SEEK_END) // BLOCK

    def superblock(self) -> Superblock | None:
        block = self._read(0, SUPERBLOCK_SALT)
        return None if block is None else Superblock(*SUPERBLOCK.unpack_from(block))

    def volumes(self, superblock: Superblock) -> dict[int, int] | None:
        """Return the root of each volume's tree by the volume's thin ID, or None if that list is damaged."""
        lost: list[range] = []
        roots = dict(self._walk(superblock.root, _ALL_KEYS, lost))
        return None if lost else roots

    def mappings(self, root: int) -> tuple[list[Run], list[range]]:
        """Return what can be read of a volume's tree, and the volume's blocks about which nothing is known."""
        runs: list[Run] = []
        lost: list[range] = []
        for origin, value in self._walk(root, _ALL_KEYS, lost):
            data, time = divmod(value, 2**TIME_BITS)
            length = runs[-1].length if runs else 0
            if runs and runs[-1] == Run(origin - length, data - length, length, time):
                runs[-1] = runs[-1]._replace(length=length + 1)
            else:
                runs.append(Run(origin, data, 1, time))
        return runs, lost

    def _read(self, number: int, salt: int) -> bytes | None:
        if number >= self._blocks:
            return None
        try:
            block = os.pread(self._descriptor, BLOCK, number * BLOCK)
        except OSError as error:
            if error.errno not in (errno.EIO, errno.ENODATA):
                raise
            return None
        return block if int.from_bytes(block[:4], "little") == checksum(block[4:], salt) else None

    def _walk(self, number: int, bounds: range, lost: list[range], depth: int = 0) -> Iterator[tuple[int, int]]:
        """Yield the keys and values in order, and add the keys below each damaged node to `lost`."""
        if depth > _DEEPEST or (node := self._node(number, bounds)) is None:
            lost.append(bounds)
            return
        kind, keys, values = node
        if kind == LEAF:
            yield from zip(keys, values, strict=True)
        else:
            for child, (first, end) in zip(values, pairwise((bounds.start, *keys[1:], bounds.stop)), strict=True):
                yield from self._walk(child, range(first, end), lost, depth + 1)

    def _node(self, number: int, bounds: range) -> tuple[int, tuple[int, ...], tuple[int, ...]] | None:
        """A block with a right checksum may still be from another place or another tree, if a write was lost."""
        if (block := self._read(number, NODE_SALT)) is None:
            return None
        kind, place, entries, most, value_size = NODE.unpack_from(block)
        if (place, value_size) != (number, 8) or not entries <= most <= (BLOCK - NODE.size) // 16:
            return None
        keys, values = (struct.unpack_from(f"<{entries}Q", block, NODE.size + start) for start in (0, 8 * most))
        is_in_order = all(first < second for first, second in pairwise((bounds.start - 1, *keys, bounds.stop)))
        return (kind, keys, values) if is_in_order and (kind == LEAF or (kind == INTERNAL and keys)) else None
