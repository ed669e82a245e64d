"""The volumes below a directory: `NAME/` is a file system, `NAME.img` a block device.

A hidden note beside a volume has a directory's capacity, and what the volume was copied from.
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

from volstore.csi.dir_plugin import files
from volstore.csi.dir_plugin.serving import Refusal
from volstore.linux import mountinfo

# Loop devices of files. Only the kernel knows which device has which file.


def devices_of(file: Path) -> list[str]:
    """The paths of the loop devices with this file."""
    real = str(file.resolve())
    found = []
    for backing in Path("/sys/block").glob("loop*/loop/backing_file"):
        try:
            if backing.read_text().rstrip("\n") == real:
                found.append(f"/dev/{backing.parent.parent.name}")
        except OSError:  # it was detached at this moment
            continue
    return sorted(found)


def device_of(file: Path, *, read_only: bool = False) -> str | None:
    """The file's writable loop device, or its read-only one. Raises OSError."""
    for device in devices_of(file):
        if Path("/sys/block", Path(device).name, "ro").read_text().strip() == str(int(read_only)):
            return device
    return None


async def attach(file: Path, *, read_only: bool = False) -> str:
    """The file's loop device; attaches one if there is none. A reader needs a device of its own: a read-only mount of a
    device node doesn't stop writes to the device. Raises OSError."""
    if found := device_of(file, read_only=read_only):
        return found
    return await files.run("losetup", "--find", "--show", *(["--read-only"] if read_only else []), str(file))


async def detach(file: Path) -> None:
    """Detach all loop devices of a file. Raises OSError."""
    for device in devices_of(file):
        await files.run("losetup", "--detach", device)


async def follow_size(file: Path) -> None:
    """Let the file's loop devices show its present size. Raises OSError."""
    for device in devices_of(file):
        await files.run("losetup", "--set-capacity", device)


# The volumes.


ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,131}")
"""A little longer than new IDs: a block device may have its suffix after a name of full length."""
_LONGEST = 128
"""CSI's limit for names and IDs, in bytes."""
_BANNED = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
_SECTOR = 512
_BLOCK = ".img"
DEFAULT_BLOCK_BYTES = 64 * 1024 * 1024


class Range(NamedTuple):
    """The bytes that a caller asks for; 0 is no limit."""

    least: int = 0
    most: int = 0

    def size(self, *, block: bool, at_least: int) -> int:
        """The size to give a volume that has or holds `at_least` bytes. Raises Refusal."""
        least, most = max(self.least, at_least), self.most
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
        """The volume of this name, if there is one. Raises Refusal if it is not as wanted."""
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
        size = wanted.size(block=block, at_least=content.size if content is not None else 0)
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
        """Raises Refusal. A volume never shrinks."""
        size = wanted.size(block=is_block(path), at_least=size_of(path))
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
        """By ID."""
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
    """0 for a directory without a capacity."""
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
        found += [one.point for one in table if one.device == holder.device and f"{one.root}/".startswith(f"{inner}/")]
    return found
