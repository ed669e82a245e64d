"""Files for their owner alone: never through a link, never half there."""

import errno
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from volstore.common.private_files import create_private, replace_private


def test_a_new_file_is_its_owners_and_is_never_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "key"
    create_private(path, b"one")
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"one", 0o600)
    with pytest.raises(FileExistsError):
        create_private(path, b"two")
    assert path.read_bytes() == b"one"


def test_a_link_is_not_followed(tmp_path: Path) -> None:
    victim, link = tmp_path / "victim", tmp_path / "link"
    victim.write_bytes(b"mine")
    link.symlink_to(victim)
    with pytest.raises(FileExistsError):
        create_private(link, b"theirs")
    replace_private(link, b"theirs")
    assert (victim.read_bytes(), link.read_bytes(), link.is_symlink()) == (b"mine", b"theirs", False)


def test_a_link_laid_under_the_old_temporary_name_is_left_alone(tmp_path: Path) -> None:
    """`snapshot save FILE` once wrote to FILE.unfinished, and through a link that lay there."""
    victim, target = tmp_path / "victim", tmp_path / "backup"
    victim.write_bytes(b"mine")
    (tmp_path / "backup.unfinished").symlink_to(victim)
    replace_private(target, b"backup")
    assert (victim.read_bytes(), target.read_bytes()) == (b"mine", b"backup")


def test_a_replacement_that_fails_leaves_nothing_behind(tmp_path: Path) -> None:
    target = tmp_path / "folder"
    (target / "inside").mkdir(parents=True)
    with pytest.raises(OSError, match="directory"):
        replace_private(target, b"file")
    assert [path.name for path in tmp_path.iterdir()] == ["folder"]


@pytest.mark.parametrize("write", [create_private, replace_private])
def test_the_folder_is_synced_once_the_file_has_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, write: Callable[[Path, bytes], None]
) -> None:
    """Otherwise a power cut could take a new key away from the data that it has sealed."""
    path, synced = tmp_path / "key", []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append((os.fstat(descriptor).st_ino, path.exists())))
    write(path, b"one")
    assert synced[0][0] == path.stat().st_ino
    assert synced[1:] == [(tmp_path.stat().st_ino, True)]


def test_a_folder_may_lack_syncs_but_not_fail_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    errors = [errno.EINVAL, errno.EIO]

    def fsync(descriptor: int) -> None:
        if os.path.samestat(os.fstat(descriptor), tmp_path.stat()):
            raise OSError(errors.pop(0), "the folder's sync")

    monkeypatch.setattr(os, "fsync", fsync)
    replace_private(tmp_path / "backup", b"one")
    with pytest.raises(OSError, match="the folder's sync"):
        replace_private(tmp_path / "backup", b"two")


@pytest.mark.parametrize("write", [create_private, replace_private])
def test_the_kernel_has_all_bytes_before_the_file_is_synced(tmp_path, monkeypatch, write):
    sizes = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: sizes.append(os.fstat(descriptor).st_size))
    write(tmp_path / "key", b"one")
    assert sizes[0] == len(b"one")
