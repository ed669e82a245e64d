"""Stops this host's DRBD devices and its pool, for `volstore setup remove`. No data is deleted."""

import asyncio
from pathlib import Path
from urllib.parse import unquote

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, programs
from volstore.hosts.plugins.replicated import mappings
from volstore.hosts.plugins.replicated.paths import locks_in
from volstore.hosts.plugins.replicated.pool import GROUP_LOCK
from volstore.hosts.plugins.replicated.settings import Settings
from volstore.linux.devices.loop_files import devices_of
from volstore.linux.filesystem.lock_files import locked
from volstore.protocol import replica_notes

_SECONDS = 120.0


def notes_in(run: Path) -> Path:
    return replica_notes.directory_of(run / "node.sock")


async def stop(settings: Settings, run: Path) -> None:
    """A device that went on without the node agent would resync without asking the servers. Raises Refusal and
    OSError."""
    try:
        for path in sorted(notes_in(run).glob("*.json")):
            note = replica_notes.read(path.parent, unquote(path.stem))
            if note is not None and devices.is_active(note.device):
                await asyncio.wait_for(programs.run("drbdsetup", "down", f"volstore-{note.minor}"), _SECONDS)
        async with asyncio.timeout(_SECONDS), locked(locks_in(run) / GROUP_LOCK) as lock:
            await mappings.take_down(settings.group, lock, force=False)
    except TimeoutError:
        raise Refusal("UNAVAILABLE", "a device doesn't stop: reboot this host, and repeat this command") from None
    if settings.file:
        for device in devices_of(Path(settings.file)):
            await programs.run("losetup", "--detach", device)
