"""The loop devices that show the files of block volumes.

The plugin keeps no list of them. It asks the kernel each time, so it finds its devices again after a restart.
"""

from pathlib import Path

from volstore.hosts.plugins.dir import files
from volstore.linux.devices.loop_files import devices_of


def device_of(file: Path, *, read_only: bool = False) -> str | None:
    """The file's writable or read-only loop device, if it has such a device. Raises OSError."""
    for device in devices_of(file):
        if Path("/sys/block", Path(device).name, "ro").read_text().strip() == str(int(read_only)):
            return device
    return None


async def attach(file: Path, *, read_only: bool = False) -> str:
    """The file's loop device, which is attached if need be. A reader needs a device of its own, because a read-only
    mount of a device node doesn't stop writes to the device. Raises OSError."""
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
