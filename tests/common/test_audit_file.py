"""The chain of the audit log's lines: across rotations, restarts and full disks, and what shows in it."""

import errno
import gzip
import os
from pathlib import Path

import pytest

from volstore.common.audit_file import AuditFile, Broken, verify


def written(path: Path, *numbers: int) -> AuditFile:
    """The file, opened by another process each time."""
    file = AuditFile(path)
    file.append(b'{"n":%d}' % number for number in numbers)
    return file


@pytest.fixture
def rotated(tmp_path: Path) -> tuple[Path, Path, Path]:
    """Three files, oldest first: rotated under a running server, and while none ran; with a restart in each."""
    path, oldest, older = (tmp_path / name for name in ("audit.jsonl", "audit.jsonl.2", "audit.jsonl.1"))
    written(path, 1, 2).close()
    file = written(path, 3)
    path.rename(oldest)
    file.append([b'{"n":4}'])  # still to the old one
    file.reopen()
    file.append([b'{"n":5}'])
    file.close()
    written(path, 6).close()
    path.rename(older)
    written(path, 7, 8).close()
    return oldest, older, path


def test_files_are_whole_alone_and_together_in_any_order(rotated: tuple[Path, Path, Path]) -> None:
    oldest, older, newest = rotated
    for path, entries in ((oldest, 4), (older, 2), (newest, 2)):
        assert verify([path]).entries == entries
    packed = oldest.with_name("audit.jsonl.2.gz")
    packed.write_bytes(gzip.compress(oldest.read_bytes()))
    found = verify([newest, packed, older])
    assert (found.entries, found.unchained) == (8, 0)
    assert found.last == AuditFile(newest).last


def test_a_missing_file_shows(rotated: tuple[Path, Path, Path]) -> None:
    with pytest.raises(Broken, match="a file is missing"):
        verify([rotated[0], rotated[2]])


def test_the_first_line_that_is_missing_or_changed_is_named(tmp_path: Path) -> None:
    path = tmp_path / "audit"
    written(path, *range(10)).close()
    lines = path.read_bytes().splitlines(keepends=True)
    for number in range(9):  # that the last one is missing only shows by a hash that is kept elsewhere
        path.write_bytes(b"".join(lines[:number] + lines[number + 1 :]))
        with pytest.raises(Broken, match=f"{path}:{number + 1}: "):
            verify([path])
    for number in range(10):
        changed = lines[number].replace(b'"n":%d' % number, b'"n":77')
        path.write_bytes(b"".join([*lines[:number], changed, *lines[number + 1 :]]))
        with pytest.raises(Broken, match=f"{path}:{number + 1}: this line was changed"):
            verify([path])
    path.write_bytes(b"".join([*lines[:4], b'{"n":44}\n', *lines[4:]]))
    with pytest.raises(Broken, match=f"{path}:5: "):
        verify([path])


def test_lines_of_older_builds_are_counted_and_followed_by_a_chain(tmp_path: Path) -> None:
    path = tmp_path / "audit"
    path.write_bytes(b'{"n":-1}\n{"n":0}\n')
    assert verify([path]).unchained == 2
    written(path, 1, 2).close()
    written(path, 3).close()
    found = verify([path])
    assert (found.entries, found.unchained) == (3, 2)


def test_a_line_that_a_power_loss_tore_shows_and_swallows_no_other(tmp_path: Path) -> None:
    path = tmp_path / "audit"
    written(path, 1, 2).close()
    os.truncate(path, path.stat().st_size - 9)
    written(path, 3).close()
    with pytest.raises(Broken, match=f"{path}:2: this line isn't whole"):
        verify([path])
    assert path.read_bytes().splitlines()[2].startswith(b'{"n":3,')


def test_a_line_that_a_full_disk_took_half_of_is_written_whole_or_not_at_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "audit"
    file = written(path, 1)
    write = os.write

    def half(descriptor: int, data: memoryview) -> int:
        if len(data) < 20:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[: len(data) // 2])

    with monkeypatch.context() as patch:
        patch.setattr(os, "write", half)
        with pytest.raises(OSError, match="No space left"):
            file.append([b'{"n":2}', b'{"n":3}'])
    file.append([b'{"n":4}'])
    file.close()
    assert verify([path]).entries == 2
