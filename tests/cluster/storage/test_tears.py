"""The last write of a journal: a changed byte stops the start, and no way in which a power cut tears the write does."""

from itertools import product
from random import Random

import pytest

from cluster.sealing import Keyring
from cluster.storage.journal import Journal, JournalDamaged
from cluster.storage.records import FORMAT_VERSION, HEAD_BYTES, PREAMBLE_BYTES, Kind, encode, preamble, scan, seed_of
from cluster.storage.replay import segment_file
from cluster.storage.tears import SECTOR
from tests.cluster.storage.memory_disk import MemoryDisk

AHEAD = bytes(2 * SECTOR)
"""A real segment has zeros after its last record."""
OFFSETS = (100, SECTOR, *range(SECTOR - HEAD_BYTES - 3, SECTOR))
"""Among these places of the last write, a sector ends after each byte of a record's head."""


def written(offset, *entries):
    """A segment that is synced up to `offset`, followed by one write of these entries."""
    content = preamble(FORMAT_VERSION)
    for index, data in enumerate((b"x" * (offset - PREAMBLE_BYTES - HEAD_BYTES), *entries), 1):
        synced = min(offset, len(content))
        content += encode(Kind.ENTRY, index, 1, data, seed=seed_of(1), offset=len(content), synced=synced)
    return content


def is_damage(content):
    bad = scan(bytes(content), 1).bad
    return bad is not None and bad.damage


def changed(content, place, change):
    return content[:place] + bytes([content[place] ^ change]) + content[place + 1 :]


@pytest.mark.parametrize("offset", OFFSETS)
def test_no_subset_of_a_writes_sectors_is_damage(offset):
    random = Random(offset)
    for spill in (1, 2, 3, 4, 9, 300):  # So many bytes of the first entry lie in its last sector.
        for make in (random.randbytes, bytes, lambda size: bytes(size - 1) + b"\x01"):
            whole = written(offset, make(3 * SECTOR + spill - offset - HEAD_BYTES), b"next") + AHEAD
            old = whole[:offset].ljust(len(whole), b"\0")
            for sources in product((old, whole), repeat=4):
                torn = b"".join(source[n * SECTOR : (n + 1) * SECTOR] for n, source in enumerate(sources))
                assert not is_damage(torn + AHEAD)


@pytest.mark.parametrize("offset", [100, SECTOR - 7, SECTOR])
def test_a_write_that_ends_at_any_byte_is_no_damage(offset):
    whole = written(offset, b"short", Random(0).randbytes(SECTOR))
    for size in range(offset, len(whole)):
        assert not is_damage(whole[:size])
        assert not is_damage(whole[:size] + AHEAD)


@pytest.mark.parametrize("spill", [1, 2, 3, 9, 300])
def test_a_deleted_files_data_in_an_unwritten_sector_is_no_damage(spill):
    random = Random(spill)
    whole = written(SECTOR, random.randbytes(2 * SECTOR + spill - HEAD_BYTES)) + AHEAD
    for sector in (1, 2, 3):
        assert not is_damage(whole[: sector * SECTOR] + random.randbytes(SECTOR) + whole[(sector + 1) * SECTOR :])


def test_a_deleted_files_data_in_a_long_record_is_no_damage_although_one_byte_could_explain_the_checksum():
    whole = written(SECTOR, Random(0).randbytes(256 << 10)) + AHEAD
    assert not is_damage(whole[: 9 * SECTOR] + Random(153).randbytes(SECTOR) + whole[10 * SECTOR :])


@pytest.mark.parametrize(("offset", "size", "after"), [(100, 40, AHEAD), (SECTOR - 20, 600, AHEAD), (SECTOR, 480, b"")])
def test_a_changed_byte_anywhere_in_the_last_record_is_damage(offset, size, after):
    random = Random(size)
    whole = written(offset, random.randbytes(size - 1) + b"!")
    for place in range(offset, len(whole) - 1):
        assert is_damage(changed(whole, place, random.randrange(1, 256)) + after), place
    assert is_damage(whole[:-1] + b"?" + after)
    assert not is_damage(whole[:-1] + b"\0" + after)  # That is what a write without its last byte looks like.


def test_zeros_at_a_records_end_excuse_only_what_they_can_explain():
    whole = written(100, b"data" + bytes(3))
    assert is_damage(changed(whole, 100 + HEAD_BYTES, 0xFF) + AHEAD)
    whole = written(100, b"data" + bytes(8), b"next")
    assert is_damage(changed(whole, 100 + HEAD_BYTES, 0xFF) + AHEAD)


def test_several_changed_bytes_are_damage_in_a_sector_that_was_certainly_written():
    assert is_damage(written(100, b"some data here").replace(b"some data", b"SOME DATA") + AHEAD)


@pytest.mark.parametrize("keys", [[], [bytes(32)]], ids=["clear", "encrypted"])
async def test_a_journal_with_a_damaged_last_entry_is_refused_and_left_alone(keys):
    disk = MemoryDisk()
    journal = Journal.open(disk, reserve_bytes=0, keys=Keyring(keys))
    journal.append(b"acknowledged" * 50, 1)
    await journal.sync()
    content = disk.files[segment_file(1)].cached
    content[-100] ^= 0xFF
    before = bytes(content)
    with pytest.raises(JournalDamaged, match="written whole"):
        Journal.open(disk, reserve_bytes=0, keys=Keyring(keys))
    assert {name: inode.cached for name, inode in disk.files.items()} == {segment_file(1): before}


@pytest.mark.parametrize("keys", [[], [bytes(32)]], ids=["clear", "encrypted"])
async def test_a_damaged_closing_mark_stops_no_start(keys):
    disk = MemoryDisk()
    journal = Journal.open(disk, reserve_bytes=0, keys=Keyring(keys))
    journal.append(b"acknowledged", 1)
    await journal.close()
    disk.files[segment_file(1)].cached[-10] ^= 0xFF
    assert Journal.open(disk, reserve_bytes=0, keys=Keyring(keys)).last_index == 1
