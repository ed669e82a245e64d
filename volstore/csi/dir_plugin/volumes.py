"""The volumes below a directory: `NAME/` is a file system, `NAME.img` a block device. There is no other state."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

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
    return await _losetup("--find", "--show", *(["--read-only"] if read_only else []), str(file))


async def detach(file: Path) -> None:
    """Detach all loop devices of a file. Raises OSError."""
    for device in devices_of(file):
        await _losetup("--detach", device)


async def _losetup(*arguments: str) -> str:
    process = await asyncio.create_subprocess_exec(
        "losetup", *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    out, complaint = await process.communicate()
    if process.returncode != 0:
        raise OSError(5, complaint.decode(errors="replace").strip() or f"losetup {arguments[0]} failed")
    return out.decode().strip()


# The volumes.


_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,131}")
"""A little longer than new IDs: a block device may have its suffix after a name of full length."""
_LONGEST = 128
"""CSI's limit for names and IDs, in bytes."""
_BANNED = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
_SECTOR = 512
_BLOCK = ".img"
_TRASH = ".deleted-"
DEFAULT_BLOCK_BYTES = 64 * 1024 * 1024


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

    def create(self, name: str, *, block: bool, least: int, most: int) -> tuple[str, int]:
        """The volume's ID and size in bytes. 0 is no limit, there and in `least` and `most`. Raises Refusal."""
        ids = _ids_for(name)
        for path in (self._root / (id + suffix) for id in ids for suffix in ("", _BLOCK)):
            if path.exists():
                size = _size(path)
                if is_block(path) != block:
                    raise Refusal("ALREADY_EXISTS", f"{name} is a {kind_of(path)}")
                if block and not least <= size <= (most or size):
                    raise Refusal("ALREADY_EXISTS", f"{name} has {size} bytes")
                return path.name, size
        suffix = _BLOCK if block else ""
        path = self._root / next(id + suffix for id in ids if len(id + suffix) <= _LONGEST)
        if not block:
            path.mkdir(mode=0o755)
            return path.name, 0
        # A loop device leaves out an incomplete last sector.
        size = least + -least % _SECTOR if least else (most or DEFAULT_BLOCK_BYTES) // _SECTOR * _SECTOR
        if not 0 < size <= (most or size):
            raise Refusal("OUT_OF_RANGE", f"no multiple of {_SECTOR} bytes lies between {least} and {most}")
        new = self._root / f"{_TRASH}{path.name}"
        try:
            with new.open("wb") as file:
                file.truncate(size)
                os.fsync(file.fileno())
        except (OSError, OverflowError) as error:
            new.unlink(missing_ok=True)
            if isinstance(error, OSError) and error.errno not in (errno.EFBIG, errno.EINVAL):
                raise
            raise Refusal("OUT_OF_RANGE", f"no file of {size} bytes fits into {self._root}") from None
        new.rename(path)
        return path.name, size

    def delete(self, volume_id: str) -> None:
        """Remove a volume with its data, if it exists. Raises Refusal if it is in use on this host."""
        path = self._path(volume_id)
        if path is None or path.is_symlink():
            return
        trash = self._root / f"{_TRASH}{path.name}"
        if trash.is_dir():
            shutil.rmtree(trash)
        if not path.exists() or path.is_file() != is_block(path):
            return
        if used := _uses(path):
            raise Refusal("FAILED_PRECONDITION", f"{path.name} is in use at {used[0]}")
        if is_block(path):
            path.unlink()
            return
        # Rename it first, so that a crash doesn't leave half a volume. rmtree doesn't follow symbolic links.
        path.rename(trash)
        shutil.rmtree(trash)

    def all(self) -> Iterator[tuple[str, int]]:
        """Each volume's ID and size, in order."""
        for path in sorted(self._root.iterdir()):
            if (
                _ID.fullmatch(path.name)
                and not path.is_symlink()
                and (path.is_file() if is_block(path) else path.is_dir())
            ):
                yield path.name, _size(path)

    def _path(self, volume_id: str) -> Path | None:
        return self._root / volume_id if _ID.fullmatch(volume_id) else None


def is_block(path: Path) -> bool:
    return path.suffix == _BLOCK


def kind_of(path: Path) -> str:
    return "block device" if is_block(path) else "file system"


def _size(path: Path) -> int:
    return path.stat().st_size if is_block(path) else 0


def _ids_for(name: str) -> tuple[str, ...]:
    """The IDs that a volume of this name may have, without a block device's suffix: the name itself if it suits a file,
    otherwise a part of it and its hash. Raises Refusal."""
    if len(name.encode()) > _LONGEST or _BANNED.search(name):
        raise Refusal("INVALID_ARGUMENT", f"a name has at most {_LONGEST} bytes, and no control characters")
    legible = "-".join(re.findall("[A-Za-z0-9]+", name))[:64] or "volume"
    hashed = f"{legible}-{hashlib.sha256(name.encode()).hexdigest()[:32]}"
    return (name, hashed) if _ID.fullmatch(name) and not name.endswith(_BLOCK) else (hashed,)


def _uses(path: Path) -> list[str]:
    """A volume's loop devices, the mounts at or in it, and the bind mounts of it or of a part of it."""
    table = mountinfo.read()
    found = [*devices_of(path), *(mount.point for mount in table.within(str(path)))]
    if under := table.under(str(path)):
        holder, inner = under
        found += [one.point for one in table if one.device == holder.device and f"{one.root}/".startswith(f"{inner}/")]
    return found
