"""Loop devices of files. Only the kernel knows which device has which file."""

from __future__ import annotations

import asyncio
from pathlib import Path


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
