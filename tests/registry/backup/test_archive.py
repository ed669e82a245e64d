"""A backup's file is the same for the same state, and refused if one byte of it has changed."""

import gzip
import io
import json
import tarfile
import tracemalloc
from base64 import b64decode
from dataclasses import replace
from hashlib import sha256

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.registry.backup.helpers import META, PACKED, STATE, archive
from volstore.registry.backup.archive import BARE_LAYOUT, BadBackup, digest_header, pack, unpack


def entries(packed: bytes = PACKED) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(packed), mode="r:gz") as read:
        # None is for folders alone, of which it has none.
        return {entry.name: read.extractfile(entry).read() for entry in read}  # type: ignore[union-attr]


def summed(changes: dict[str, bytes]) -> bytes:
    """The backup with these entries changed, and sums that fit."""
    changed = {**entries(), **changes}
    sums = "".join(f"{sha256(changed[name]).hexdigest()}  {name}\n" for name in ("meta.json", "state.bin"))
    return archive({**changed, "SHA256SUMS": sums.encode()})


def described(**changes: object) -> bytes:
    return summed({"meta.json": json.dumps({**json.loads(META.encode()), **changes}).encode()})


def test_data_that_was_packed_is_unpacked() -> None:
    assert unpack(PACKED) == (META, STATE)
    assert pack(META, [STATE]) == PACKED


def test_the_file_is_the_one_that_nomads_commands_check() -> None:
    found = entries()
    assert list(found) == ["meta.json", "state.bin", "SHA256SUMS"]
    names = ("meta.json", "state.bin")
    assert found["SHA256SUMS"].decode() == "".join(f"{sha256(found[name]).hexdigest()}  {name}\n" for name in names)
    assert {"ID", "Index", "Term", "Size", "Version"} <= set(json.loads(found["meta.json"]))
    kind, _, digest = digest_header(PACKED).partition("=")
    assert (kind, b64decode(digest)) == ("sha-256", sha256(PACKED).digest())


def test_the_state_is_built_like_one_of_nomad() -> None:
    """As `nomad operator snapshot inspect` 1.11 decodes it: a map; then each row's type, a byte, and its value."""
    state = entries()["state.bin"]
    rows = msgpack.Unpacker(io.BytesIO(state), strict_map_key=False)
    assert rows.unpack() == {}
    assert rows.read_bytes(1) == b"v"
    assert rows.unpack() == STATE
    assert rows.tell() == len(state)


@pytest.mark.parametrize("bare", [True, False])
def test_a_backup_that_names_no_layout_is_read(bare: bool) -> None:
    said = {name: value for name, value in json.loads(META.encode()).items() if name != "Layout"}
    changes = {"meta.json": json.dumps(said).encode(), **({"state.bin": STATE} if bare else {})}
    assert unpack(summed(changes)) == (META, STATE)


def test_the_bare_layout_has_the_state_alone() -> None:
    said = json.loads(META.encode()) | {"Layout": BARE_LAYOUT}
    assert unpack(summed({"meta.json": json.dumps(said).encode(), "state.bin": STATE})) == (META, STATE)


@pytest.mark.parametrize(("layout", "text"), [(3, "layout 3, this volstore reads 1 and 2"), (1, "have layout 1")])
def test_a_layout_that_is_unknown_or_untrue_is_refused(layout: int, text: str) -> None:
    with pytest.raises(BadBackup, match=text):
        unpack(described(Layout=layout))


def test_nothing_follows_the_end_of_the_archive() -> None:
    """Nomad's own check reads up to the two empty blocks, and takes no byte after them."""
    unpacked = gzip.decompress(PACKED)
    with tarfile.open(fileobj=io.BytesIO(unpacked), mode="r:") as read:
        last = read.getmembers()[-1]
    content_end = last.offset_data + -(-last.size // tarfile.BLOCKSIZE) * tarfile.BLOCKSIZE
    assert unpacked[content_end:] == bytes(2 * tarfile.BLOCKSIZE)


def test_a_meta_that_is_not_of_this_state_is_a_mistake() -> None:
    with pytest.raises(ValueError, match="its meta says 1"):
        pack(replace(META, size=1), [STATE])


@given(st.integers(0, len(PACKED) - 1), st.integers(1, 255))
def test_no_damaged_byte_passes_for_another_backup(place: int, change: int) -> None:
    damaged = bytearray(PACKED)
    damaged[place] ^= change
    try:
        found = unpack(bytes(damaged))
    except BadBackup:
        return
    assert found == (META, STATE)  # gzip's header says nothing that matters


@given(st.integers(0, len(PACKED) - 1))
def test_a_backup_that_is_cut_off_is_none(end: int) -> None:
    with pytest.raises(BadBackup):
        unpack(PACKED[:end])


@pytest.mark.parametrize(
    ("packed", "text"),
    [
        (b"", "not a backup"),
        (b"nonsense", "not a backup"),
        (gzip.compress(b"nonsense"), "not a backup|no meta.json"),
        (archive({}), "not a backup|no meta.json"),
        (archive({"meta.json": META.encode()}), "no state.bin and no SHA256SUMS"),
        (archive({**entries(), "more": b"x"}), "doesn't belong to a backup"),
        (archive(entries(), tarfile.SYMTYPE), "doesn't belong to a backup"),
        (archive({**entries(), "state.bin": b"other"}), "SHA-256 of state.bin"),
        (archive({**entries(), "SHA256SUMS": b"\xff"}), "SHA-256 of meta.json"),
        (archive({**entries(), "SHA256SUMS": bytes(2 << 20)}), "more than the"),
        (described(Size=3), "has 5500 bytes, not 3"),
        (described(Version=3), "version 3, this volstore reads 1 and 2"),
        (described(Version=2), "doesn't say by which key"),
        (described(Index="x"), "no sound Index"),
        (described(Term=-1), "no sound Index"),
        (summed({"meta.json": b"["}), "meta.json can't be read"),
        (summed({"meta.json": b"[" * 100_000}), "meta.json can't be read"),
        (summed({"meta.json": b"[1]"}), "meta.json can't be read"),
    ],
    ids=lambda value: value if isinstance(value, str) else f"{len(value)} bytes",
)
def test_a_file_that_is_no_backup_is_refused_with_the_reason(packed: bytes, text: str) -> None:
    with pytest.raises(BadBackup, match=text):
        unpack(packed)


@pytest.mark.parametrize("kind", [tarfile.REGTYPE, tarfile.XHDTYPE, tarfile.GNUTYPE_LONGNAME])
def test_a_small_file_that_unpacks_to_much_is_refused_without_holding_it(kind: bytes) -> None:
    entry = tarfile.TarInfo("state.bin")
    entry.type, entry.size = kind, 32 << 20
    bomb = gzip.compress(entry.tobuf()) + gzip.compress(bytes(1 << 20)) * 32 + gzip.compress(bytes(1024))
    tracemalloc.start()
    try:
        with pytest.raises(BadBackup):
            unpack(bomb)
        assert tracemalloc.get_traced_memory()[1] < 12 << 20
    finally:
        tracemalloc.stop()
