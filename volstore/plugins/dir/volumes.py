"""The volumes below a directory: `NAME/` is a file system, `NAME.img` a block device.

The folder is the plugin's only record. What a directory can't say by itself is in a hidden note beside it: the volume's
capacity, and the source from which it was copied. A repeated create needs both to recognise its own volume.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from volstore.csi.requests import Range
from volstore.csi.serving import Refusal
from volstore.linux import mountinfo
from volstore.plugins.dir import files
from volstore.plugins.dir.loop_devices import devices_of

ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,131}")
"""This allows four characters more than new IDs have: an existing block volume may have `.img` after a full name."""
_LONGEST = 128
"""CSI's limit for names and IDs, in bytes."""
_BANNED = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
_SECTOR = 512
_BLOCK = ".img"
DEFAULT_BLOCK_BYTES = 64 * 1024 * 1024


def _size_for(wanted: Range, *, block: bool, at_least: int) -> int:
    """The size to give a volume that has or holds `at_least` bytes. Raises Refusal."""
    least, most = max(wanted.least, at_least), wanted.most
    if 0 < most < least:
        raise Refusal("OUT_OF_RANGE", f"limit_bytes is less than the {least} bytes that are needed")
    if not block:
        return least or most
    # A loop device leaves out an incomplete last sector.
    size = least + -least % _SECTOR if least else (most or DEFAULT_BLOCK_BYTES) // _SECTOR * _SECTOR
    if not 0 < size <= (most or size):
        raise Refusal("OUT_OF_RANGE", f"no multiple of {_SECTOR} bytes lies between {least} and {most}")
    return size


class Content(NamedTuple):
    """The directory or file of a volume or a snapshot, and its capacity."""

    path: Path
    size: int

    async def copy(self, target: Path) -> None:
        for device in devices_of(self.path):  # what was written to it may not be in the file yet
            await files.run("sync", device)
        await files.copy(self.path, target)


class _Note(msgspec.Struct, frozen=True):
    capacity: int = 0
    source: str = ""


class Volumes:
    """Volumes by ID, which is the file's or directory's name."""

    def __init__(self, root: Path) -> None:
        self._root = root.resolve()

    def find(self, volume_id: str) -> Path:
        """Raises Refusal NOT_FOUND."""
        path = self._path(volume_id)
        if path is None or not path.exists() or path.is_symlink() or path.is_file() != (path.suffix == _BLOCK):
            raise Refusal("NOT_FOUND", f"there is no volume {volume_id!r}")
        return path

    def content(self, volume_id: str) -> Content:
        """Raises Refusal NOT_FOUND."""
        path = self.find(volume_id)
        return Content(path, size_of(path))

    def made(self, name: str, *, block: bool, wanted: Range, source: str) -> Path | None:
        """The volume that an earlier call has made under this name, if any. Raises Refusal if it isn't as wanted."""
        for path in (self._root / (id + suffix) for id in ids_for(name) for suffix in ("", _BLOCK)):
            if path.exists():
                size = size_of(path)
                if is_block(path) != block:
                    raise Refusal("ALREADY_EXISTS", f"{name} is a {kind_of(path)}")
                if (block or size) and not wanted.least <= size <= (wanted.most or size):
                    raise Refusal("ALREADY_EXISTS", f"{name} has {size} bytes")
                if _note(path).source != source:
                    raise Refusal("ALREADY_EXISTS", f"{name} was made from another source")
                return path
        return None

    async def create(self, name: str, *, block: bool, wanted: Range, source: str, content: Content | None) -> Path:
        """Make a volume that isn't there: empty, or with the `content` of `source`. Raises Refusal."""
        suffix = _BLOCK if block else ""
        path = self._root / next(id + suffix for id in ids_for(name) if len(id + suffix) <= _LONGEST)
        if content is not None and content.path.is_file() != block:
            raise Refusal("INVALID_ARGUMENT", f"the {source} is no {kind_of(path)}")
        size = _size_for(wanted, block=block, at_least=content.size if content is not None else 0)
        async with files.making(path) as new:
            if content is not None:
                await content.copy(new)
            elif block:
                new.touch()
            else:
                new.mkdir(mode=0o755)
            if block:
                _resize(new, size)
            files.must_be_free(path)  # the note may be that of another host's volume by now
            _write_note(path, _Note(0 if block else size, source))
        return path

    def expand(self, path: Path, wanted: Range) -> None:
        """Grow a volume; it never shrinks. Raises Refusal."""
        size = _size_for(wanted, block=is_block(path), at_least=size_of(path))
        if is_block(path):
            _resize(path, size)
        else:
            _write_note(path, _Note(size, _note(path).source))

    async def delete(self, volume_id: str) -> None:
        """Remove a volume with its data, if it exists. Raises Refusal if it is in use on this host."""
        path = self._path(volume_id)
        if path is None or path.is_symlink() or (path.exists() and path.is_file() != is_block(path)):
            return
        if path.exists() and (used := _uses(path)):
            raise Refusal("FAILED_PRECONDITION", f"{path.name} is in use at {used[0]}")
        await files.remove(path)
        _write_note(path, _Note())

    def all(self) -> Iterator[Path]:
        """All volumes, in the order of their IDs."""
        for path in sorted(self._root.iterdir()):
            if (
                ID.fullmatch(path.name)
                and not path.is_symlink()
                and (path.is_file() if is_block(path) else path.is_dir())
            ):
                yield path

    def _path(self, volume_id: str) -> Path | None:
        return self._root / volume_id if ID.fullmatch(volume_id) else None


def is_block(path: Path) -> bool:
    return path.suffix == _BLOCK


def kind_of(path: Path) -> str:
    return "block device" if is_block(path) else "file system"


def size_of(path: Path) -> int:
    """A volume's capacity in bytes. It is 0 for a directory that was given no capacity."""
    return path.stat().st_size if is_block(path) else _note(path).capacity


def _resize(file: Path, size: int) -> None:
    try:
        os.truncate(file, size)
    except (OSError, OverflowError) as error:
        if isinstance(error, OSError) and error.errno not in (errno.EFBIG, errno.EINVAL):
            raise
        raise Refusal("OUT_OF_RANGE", f"no file of {size} bytes fits into the plugin's directory") from None
    files.sync(file)


def _note_file(path: Path) -> Path:
    return path.with_name(f".note-{path.name}.json")


def _note(path: Path) -> _Note:
    try:
        return msgspec.json.decode(_note_file(path).read_bytes(), type=_Note)
    except FileNotFoundError:
        return _Note()


def _write_note(path: Path, note: _Note) -> None:
    if note == _Note():
        _note_file(path).unlink(missing_ok=True)
    else:
        files.write(_note_file(path), msgspec.json.encode(note))


def ids_for(name: str) -> tuple[str, ...]:
    """The IDs that a volume of this name may have, without a block device's suffix: the name itself if it suits a file,
    otherwise a part of it and its hash. Raises Refusal."""
    if len(name.encode()) > _LONGEST or _BANNED.search(name):
        raise Refusal("INVALID_ARGUMENT", f"a name has at most {_LONGEST} bytes, and no control characters")
    legible = "-".join(re.findall("[A-Za-z0-9]+", name))[:64] or "volume"
    hashed = f"{legible}-{hashlib.sha256(name.encode()).hexdigest()[:32]}"
    return (name, hashed) if ID.fullmatch(name) and not name.endswith(_BLOCK) else (hashed,)


def _uses(path: Path) -> list[str]:
    """A volume's loop devices, the mounts at or in it, and the bind mounts of it or of a part of it."""
    table = mountinfo.read()
    found = [*devices_of(path), *(mount.point for mount in table.within(str(path)))]
    if under := table.under(str(path)):
        holder, inner = under
        same_device = (mount for mount in table if mount.device == holder.device)
        found += [mount.point for mount in same_device if f"{mount.root}/".startswith(f"{inner}/")]
    return found
