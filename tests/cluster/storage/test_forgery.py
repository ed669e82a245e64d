"""With a key, a node accepts only data that was sealed for its place. It seals older builds' data again."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from cluster.sealing import Keyring, NotSealed
from cluster.storage.first_sealing import seal_directory
from cluster.storage.identity import owner
from cluster.storage.journal import Journal, JournalDamaged, JournalError
from cluster.storage.records import HEAD_BYTES, PREAMBLE_BYTES, Kind, Record, encode, encode_vote, scan, seed_of
from cluster.storage.replay import list_segments, read_header, segment_file
from cluster.storage.sealed_disk import SealedDisk
from cluster.storage.snapshots import SnapshotMeta, SnapshotStore
from cluster.tools.inspect import verify
from tests.cluster.storage.memory_disk import MemoryDisk, PowerCut

KEY = bytes(range(32))
FORMAT_1 = Path(__file__).parent / "format1"
"""A sealed member from before format 2: votes for s2 in term 2, entries 1 to 8 and a snapshot of the first 3."""
META = SnapshotMeta(3, 2, b"digest", b"members")


def opened(disk: MemoryDisk, whose: bytes = b"mine", *keys: bytes) -> Journal:
    return Journal.open(disk, segment_bytes=1 << 20, reserve_bytes=0, keys=Keyring(keys or (KEY,)), owner=whose)


async def sealed(whose: bytes = b"mine") -> MemoryDisk:
    disk = MemoryDisk(Random(1))
    journal = opened(disk, whose)
    journal.set_vote(1, "s1")
    journal.append(b"entry 1", 1)
    journal.append(b"entry 2", 1)
    journal.set_vote(2, "s2")
    await journal.close()
    return disk


def rewritten(disk: MemoryDisk, change: Callable[[list[Record]], None]) -> None:
    """Change the records of the only segment, by somebody who knows all but the key: every checksum is right."""
    content = disk.files[segment_file(1)].cached
    records = scan(bytes(content), 1).records
    change(records)
    del content[PREAMBLE_BYTES:]
    for one in records:
        place = {"seed": seed_of(1), "offset": len(content), "synced": one.synced}
        content.extend(encode(one.kind, one.index, one.term, one.data, key_id=one.key_id, seal=one.seal, **place))


def unseal_a_vote(records: list[Record]) -> None:
    records[-2] = records[-2]._replace(data=encode_vote("evil"), key_id=0, seal=b"")


def unseal_an_entry(records: list[Record]) -> None:
    records[3] = records[3]._replace(data=b"forged", key_id=0, seal=b"")


def swap_entries(records: list[Record]) -> None:
    one, other = records[3], records[4]
    records[3], records[4] = other._replace(index=one.index), one._replace(index=other.index)


def repeat_an_earlier_vote(records: list[Record]) -> None:
    records[-2] = records[2]


def drop_an_entry(records: list[Record]) -> None:
    del records[4]


def change_a_term(records: list[Record]) -> None:
    records[-2] = records[-2]._replace(term=9)


def add_a_truncation(records: list[Record]) -> None:
    records.append(records[-1]._replace(kind=Kind.TRUNCATE, index=2, key_id=0, seal=b""))


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (unseal_a_vote, "the VOTE record isn't sealed, unlike the others"),
        (unseal_an_entry, "the ENTRY record isn't sealed, unlike the others"),
        (swap_entries, "the ENTRY record isn't what was sealed there"),
        (repeat_an_earlier_vote, "the VOTE record isn't what was sealed there"),
        (drop_an_entry, "the VOTE record isn't what was sealed there"),
        (change_a_term, "the VOTE record isn't what was sealed there"),
        (add_a_truncation, "the TRUNCATE record isn't sealed, unlike the others"),
    ],
)
async def test_a_changed_record_is_refused_by_name(change: Callable[[list[Record]], None], problem: str) -> None:
    disk = await sealed()
    rewritten(disk, lambda records: None)
    assert opened(disk.image()()).voted_for == "s2"  # unchanged, it is believed
    rewritten(disk, change)
    with pytest.raises(JournalDamaged, match=rf"0001\.segment, byte [0-9]+: {problem}"):
        opened(disk)
    assert [one.text for one in verify(disk, Keyring([KEY]), b"mine").problems] == [problem]
    if "isn't sealed" in problem:  # That shows without the key.
        assert [one.text for one in verify(disk).problems] == [problem]


async def test_a_segment_of_another_directory_with_the_same_key_is_refused() -> None:
    disk = await sealed(b"another")
    with pytest.raises(JournalDamaged, match="the SEGMENT record isn't what was sealed there"):
        opened(disk)


async def test_a_segment_that_is_not_sealed_is_refused_after_one_that_is() -> None:
    disk = await sealed()
    clear = MemoryDisk()
    for _ in range(2):
        journal = Journal.open(clear, reserve_bytes=0)
        journal.set_vote(9, "evil")
        await journal.close()
    disk.files[segment_file(2)] = clear.files[segment_file(2)]
    assert not seal_directory(disk, Keyring([KEY]), b"mine")
    with pytest.raises(JournalDamaged, match=r"0002\.segment, byte 0: it isn't sealed, though segment 1 is"):
        opened(disk)
    assert not verify(disk).ok


async def test_a_segment_that_is_not_sealed_is_refused_before_one_that_is() -> None:
    """Its entries would come back to life with an older snapshot."""
    disk, keys = MemoryDisk(Random(1)), Keyring([KEY])
    journal = Journal.open(disk, segment_bytes=400, reserve_bytes=0, keys=keys, owner=b"mine")
    while segment_file(2) not in disk.files:
        journal.append(b"true", 1)
        await journal.sync()
    await journal.close()
    header, first = read_header(disk, 2)
    clear = MemoryDisk()
    forged = Journal.open(clear, reserve_bytes=0)
    for _ in range(1, first.index):
        forged.append(b"forged", 1)
    await forged.sync()
    content = clear.files[segment_file(1)].cached
    filling = bytes(header.previous_end - len(content) - HEAD_BYTES)
    content.extend(encode(Kind.MARK, 0, 0, filling, seed=seed_of(1), offset=len(content), synced=0))
    disk.files[segment_file(1)] = clear.files[segment_file(1)]
    with pytest.raises(JournalDamaged, match=r"0001\.segment, byte 0: it isn't sealed, though segment 2 is"):
        opened(disk)


async def test_a_directory_without_any_seal_is_refused_until_the_operator_seals_it() -> None:
    disk, keys = MemoryDisk(), Keyring([KEY])
    assert not seal_directory(disk, keys, b"mine")  # an empty one is a new one
    journal = Journal.open(disk, reserve_bytes=0)
    journal.set_vote(9, "evil")
    await journal.close()
    before = {name: bytes(inode.cached) for name, inode in disk.files.items()}
    with pytest.raises(NotSealed, match="volstore operator encrypt"):
        opened(disk)
    assert {name: bytes(inode.cached) for name, inode in disk.files.items()} == before
    assert seal_directory(disk, Keyring([KEY]), b"mine")
    await opened(disk).close()
    assert not seal_directory(disk, keys, b"mine")


async def test_a_clear_log_is_refused_when_a_running_node_reads_its_disk_again() -> None:
    disk, clear = MemoryDisk(), MemoryDisk()
    journal, forged = opened(disk), Journal.open(clear, reserve_bytes=0)
    forged.append(b"forged", 1)
    await forged.close()
    disk.files[segment_file(1)] = clear.files[segment_file(1)]
    with pytest.raises(NotSealed):
        await journal.reopen()


async def test_a_snapshot_that_is_not_sealed_or_of_another_directory_is_not_believed() -> None:
    for keys, whose, problem in (((), b"", "it isn't sealed"), ((KEY,), b"another", "not what was sealed there")):
        disk = MemoryDisk()
        store = SnapshotStore(SealedDisk(disk, Keyring(keys), whose))
        store.load()
        await store.write(META, [b"state"])
        found = SnapshotStore(SealedDisk(disk, Keyring([KEY]), b"mine")).load()
        assert found.intact == ()
        assert problem in str(found.damaged[0])


# Data of older builds.


def format_1() -> MemoryDisk:
    disk = MemoryDisk(Random(1))
    for path in sorted(FORMAT_1.rglob("*")):
        name = str(path.relative_to(FORMAT_1))
        if path.is_dir():
            disk.make_folder(name)
        else:
            file = disk.open(name, create=True)
            file.append(path.read_bytes())
            file.sync()
    for folder in ("", "journal", "snapshots"):
        disk.sync_folder(folder)
    return disk


def upgraded(disk: MemoryDisk) -> tuple[int, str | None, list[bytes], list[bytes]]:
    """As the operator and a start do it: term, vote, entries and the snapshot's content."""
    keys, whose = Keyring([KEY]), owner(disk)
    seal_directory(disk, keys, whose)
    journal = opened(disk, whose)
    store = SnapshotStore(SealedDisk(disk, keys, whose))
    (meta,) = store.load().intact
    entries = [journal.data(index) for index in range(journal.base_index + 1, journal.last_index + 1)]
    return journal.term, journal.voted_for, entries, list(store.read_chunks(meta))


EXPECTED = (2, "s2", [b"entry %d" % number for number in range(3, 8)], [b"state at 3"])


def test_a_directory_that_an_older_build_sealed_is_sealed_again_wherever_the_power_is_cut() -> None:
    for power in range(1000):
        disk = format_1()
        disk.power = power
        try:
            assert upgraded(disk) == EXPECTED
        except PowerCut:
            assert upgraded(disk.crash()) == EXPECTED
            continue
        break
    assert power > 10
    disk.power = None
    numbers, _ = list_segments(disk)
    assert all(record.key_id for n in numbers for record in scan(bytes(disk.files[segment_file(n)].cached), n).records)
    assert not seal_directory(disk, Keyring([KEY]), owner(disk))


def test_without_room_to_encrypt_nothing_is_changed_nor_filled() -> None:
    disk = format_1()
    before = {name: bytes(inode.cached) for name, inode in disk.files.items()}
    disk.capacity -= disk.free_bytes() - 10
    with pytest.raises(JournalError, match=r"no room to encrypt snapshots/3-2\.snap, which needs \d+ bytes more$"):
        seal_directory(disk, Keyring([KEY]), owner(disk))
    assert {name: bytes(inode.cached) for name, inode in disk.files.items()} == before


def test_an_older_directory_without_its_key_is_left_as_it_is() -> None:
    disk = format_1()
    before = {name: bytes(inode.cached) for name, inode in disk.files.items()}
    with pytest.raises(JournalError, match="encrypted under key"):
        seal_directory(disk, Keyring([bytes(32)]), owner(disk))
    with pytest.raises(NotSealed):
        opened(disk, owner(disk), bytes(32))
    assert {name: bytes(inode.cached) for name, inode in disk.files.items()} == before
