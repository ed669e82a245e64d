"""The volumes below a directory: `NAME/` is a file system, `NAME.img` a block device.

The folder is the plugin's only record. What a directory can't say by itself is in a hidden note beside it: the volume's
capacity, the source from which it was copied, and whether files changed during that copy. A repeated create needs these
to recognise its own volume, and to answer as before.
"""

import errno
import hashlib
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from volstore.hosts.csi.requests import Range
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir import copying, files
from volstore.hosts.plugins.dir.copying import Copied
from volstore.hosts.plugins.dir.room import Room
from volstore.linux.devices.loop_files import devices_of
from volstore.linux.mounts import mountinfo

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
    """The directory or file of a volume or a snapshot, and its capacity. A snapshot may be `inconsistent`, and each
    copy of it is so too."""

    path: Path
    size: int
    inconsistent: bool = False

    async def copy(self, target: Path, room: Room) -> Copied:
        for device in devices_of(self.path):  # what was written to it may not be in the file yet
            await files.run("sync", device)
        copied = await copying.copy(self.path, target, room)
        return Copied(copied.began, copied.inconsistent or self.inconsistent)


class _Note(msgspec.Struct, frozen=True):
    capacity: int = 0
    source: str = ""
    inconsistent: bool = False


class Volumes:
    """Volumes by ID, which is the file's or directory's name."""

    def __init__(self, root: Path, room: Room) -> None:
        self._root, self._room = root.resolve(), room

    def find(self, volume_id: str) -> Path:
        """Raises Refusal NOT_FOUND."""
        path = self._path(volume_id)
        if path is None or not _is_volume(path):
            raise Refusal("NOT_FOUND", f"there is no volume {volume_id!r}")
        return path

    def content(self, volume_id: str) -> Content:
        """Raises Refusal NOT_FOUND."""
        path = self.find(volume_id)
        return Content(path, size_of(path))

    def named(self, name: str) -> list[Path]:
        """The paths at which a volume of this name may be. Raises Refusal."""
        return [self._root / (id + suffix) for id in ids_for(name) for suffix in ("", _BLOCK)]

    def made(self, name: str, *, block: bool, wanted: Range, source: str) -> Path | None:
        """The volume that an earlier call has made under this name, if any. Raises Refusal if it isn't as wanted."""
        for path in self.named(name):
            if files.found_at(path):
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
        if content is not None and stat.S_ISREG(content.path.lstat().st_mode) != block:
            raise Refusal("INVALID_ARGUMENT", f"the {source} is no {kind_of(path)}")
        size = _size_for(wanted, block=block, at_least=content.size if content is not None else 0)
        inconsistent = False
        async with files.making(path) as new:
            if content is not None:
                inconsistent = (await content.copy(new, self._room)).inconsistent
            elif block:
                new.touch()
            else:
                new.mkdir(mode=0o755)
            if block:
                _resize(new, size)
            files.must_be_free(path)  # the note may be that of another host's volume by now
            _write_note(path, _Note(0 if block else size, source, inconsistent))
        return path

    def expand(self, path: Path, wanted: Range) -> None:
        """Grow a volume; it never shrinks. Raises Refusal."""
        size = _size_for(wanted, block=is_block(path), at_least=size_of(path))
        if is_block(path):
            _resize(path, size)
        else:
            _write_note(path, replace(_note(path), capacity=size))

    async def delete(self, volume_id: str) -> None:
        """Remove a volume with its data, if it exists. Raises Refusal if it is in use on this host."""
        path = self._path(volume_id)
        if path is None or (files.found_at(path) and not _is_volume(path)):
            return
        if files.found_at(path) and (used := _uses(path)):
            raise Refusal("FAILED_PRECONDITION", f"{path.name} is in use at {used[0]}")
        await files.remove(path)
        _write_note(path, _Note())

    def all(self) -> Iterator[Path]:
        """All volumes, in the order of their IDs."""
        return (path for path in sorted(self._root.iterdir()) if ID.fullmatch(path.name) and _is_volume(path))

    def _path(self, volume_id: str) -> Path | None:
        return self._root / volume_id if ID.fullmatch(volume_id) else None


def _is_volume(path: Path) -> bool:
    found = files.found_at(path)
    return found is not None and (stat.S_ISREG if is_block(path) else stat.S_ISDIR)(found.st_mode)


def is_inconsistent(path: Path) -> bool:
    """Whether the volume began as a copy that doesn't show a single moment."""
    return _note(path).inconsistent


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
