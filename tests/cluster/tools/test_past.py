"""Earlier states of the log: only readable ones are offered."""

import pytest

from cluster.engine import BATCH
from cluster.sealing import Keyring, SealBroken
from cluster.storage.journal import Journal
from cluster.storage.kept import KeepingDisk
from cluster.storage.records import Kind, encode, seed_of
from cluster.storage.replay import segment_file
from cluster.tools.point_in_time import batches, reaches
from tests.cluster.storage.journals import filled, open_journal, segments, until
from tests.cluster.storage.memory_disk import MemoryDisk


async def test_a_snapshot_that_came_from_the_leader_leaves_a_gap_before_it() -> None:
    disk = MemoryDisk()
    journal = await filled(KeepingDisk(disk), 20, segment_bytes=700)
    journal.drop_to(15)
    await journal.sync()
    assert [reaches(disk, after) for after in (0, 15, 20)] == [True, True, True]
    journal.reset(50, 2)
    await _grow(journal, disk)
    assert [reaches(disk, after) for after in (0, 15, 49, 50, 60)] == [False, False, False, True, True]
    # Entries that aren't certainly on the disk when the node stops are written again, to the beginning of another
    # segment.
    disk = disk.crash()
    journal = open_journal(KeepingDisk(disk), segment_bytes=700)
    await _grow(journal, disk)
    assert [reaches(disk, after) for after in (20, 49, 50, 80)] == [False, False, True, True]


async def test_a_log_that_was_written_again_still_tells_what_was_before() -> None:
    disk = MemoryDisk()
    journal = open_journal(KeepingDisk(disk), segment_bytes=200)
    commands = [b"%d" % number for number in range(1, 21)]
    for command in commands:
        journal.append(bytes([BATCH]) + command, 1)
        await journal.sync()
    journal.drop_to(15)
    await journal.rewrite()
    assert [data for _, data in batches(disk, Keyring(), 0, 20)] == commands


async def test_data_that_somebody_else_wrote_into_it_is_not_told_as_the_past() -> None:
    disk, keys = MemoryDisk(), Keyring([bytes(32)])
    journal = Journal.open(disk, reserve_bytes=0, keys=keys)
    for number in range(1, 4):
        journal.append(bytes([BATCH]) + b"%d" % number, 1)
    await journal.close()
    assert [data for _, data in batches(disk, keys, 0, 3)] == [b"1", b"2", b"3"]
    content = disk.files[segment_file(1)].cached
    forged = encode(Kind.TRUNCATE, 3, 1, b"", seed=seed_of(1), offset=len(content), synced=0)
    content.extend(forged)
    with pytest.raises(SealBroken, match="the TRUNCATE record isn't sealed"):
        list(batches(disk, keys, 0, 3))


async def _grow(journal: Journal, disk: MemoryDisk) -> None:
    """Entries in several segments, of which the older ones are kept aside."""
    for _ in range(20):
        journal.append(b"more", 2)
        await journal.sync()
    journal.drop_to(journal.last_index - 1)
    await journal.sync()
    await until(lambda: len(segments(disk)) < 3)
