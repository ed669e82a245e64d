"""The calls that work on a DRBD device: CSI's node service, and `FormatDisk`.

None of them runs LVM or needs this host's disk, so a failover is quick, and a volume can leave a failed disk.
A frozen device holds its reads and writes for any time, so they happen only in programs and in threads of their own.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from volstore.hosts.csi import threads
from volstore.hosts.csi.requests import path_in, size_range
from volstore.hosts.csi.serving import Answer, Refusal
from volstore.hosts.plugins.lvm import devices, file_systems
from volstore.hosts.plugins.lvm.device_node import DeviceNode, check_unpublished
from volstore.hosts.plugins.lvm.file_systems import Capability, capability_of
from volstore.hosts.plugins.lvm.group import BLOCK
from volstore.hosts.plugins.lvm.locks import Locks
from volstore.hosts.plugins.replicated import POOL_KEY
from volstore.hosts.plugins.replicated.naming import volume_id_in
from volstore.hosts.plugins.replicated.trimming import Trimmer
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.protocol import replica_notes
from volstore.protocol.replica_notes import BLANK, SERVING, Note

WAIT_SECONDS = 60.0
"""A call waits so long for the node agent. Then it fails with the reason, and its caller repeats it."""
_LOOK_SECONDS = 0.05

log = logging.getLogger(__name__)


def serving(notes: Path, volume_id: str) -> Note:
    """Return the note of a disk that may get a new user now. Raises Refusal."""
    note = replica_notes.read(notes, volume_id)
    if note is None:
        why = "this host hasn't started a copy of it"
    elif note.state != SERVING:
        why = note.why or ("it is being formatted" if note.state == BLANK else "this host doesn't hold it yet")
    elif note.frozen:
        why = "it is frozen until this host reaches the other copy or the servers"
    else:
        return note
    raise Refusal("UNAVAILABLE", f"the replicated volume isn't ready: {why}")


class Node(DeviceNode):
    def __init__(self, locks: Locks, notes: Path, node_id: str, pool: str, trimmer: Trimmer) -> None:
        super().__init__(locks)
        self._notes = notes
        self._trimmer = trimmer
        self._info = {"node_id": node_id, "accessible_topology": {"segments": {POOL_KEY: pool}}}

    def answers(self) -> dict[str, Answer]:
        return super().answers() | {"FormatDisk": self.format}

    async def get_info(self, request: dict[str, Any]) -> dict[str, Any]:
        return self._info

    def _device(self, name: str) -> Path:
        if (note := replica_notes.read(self._notes, name)) is None:
            raise Refusal("UNAVAILABLE", f"this host hasn't started a copy of {name}")
        return note.device

    def _device_for_new_user(self, name: str) -> Path:
        return serving(self._notes, name).device

    async def format(self, request: dict[str, Any]) -> dict[str, Any]:
        name = volume_id_in(request)

        async def make(lock: int) -> None:
            note = replica_notes.read(self._notes, name)
            if note is None or note.state != BLANK:
                raise Refusal("FAILED_PRECONDITION", f"{name} is no blank disk that this host holds")
            await file_systems.make(note.device, note.content, lock)

        await self._locks.on_device(name, make)
        return {}

    async def stage(self, request: dict[str, Any]) -> dict[str, Any]:
        staging, capability = path_in(request, "staging_target_path"), capability_of(request.get("volume_capability"))
        name = volume_id_in(request)
        await _until_passes(lambda: serving(self._notes, name))  # The lock stays free meanwhile, for `format`.
        await self._locks.on_device(name, lambda lock: self._stage(name, staging, capability, lock))
        return {}

    async def _stage(self, name: str, staging: Path, capability: Capability, lock: int) -> None:
        note = serving(self._notes, name)
        capability.check(name, note.content)
        if note.content == BLOCK:
            return
        points = [mount.point for mount in devices.mounts_of(note.device)]
        if str(staging) not in points:
            if points or mountinfo.read().at(str(staging)):
                raise Refusal("FAILED_PRECONDITION", f"{name} is mounted elsewhere, or something else is at {staging}")
            # DRBD lets only the holder open the device, and a waiting mount makes this host the holder.
            repair = f"`e2fsck -f {note.device}` while `volstore mount --wait 24h VOLUME DIR` waits"
            await file_systems.mount(note.device, note.content, staging, capability, lock, repair)
        # The device may have grown while no host had it mounted.
        if not capability.read_only and await threads.shared(_has_room, note.device, note.content):
            try:
                await file_systems.grow(note.device, note.content, str(staging), lock)
            except Refusal as refusal:  # A smaller volume is better than none.
                log.warning("Warning: the file system of %s keeps its size: %s", name, refusal.text)

    async def unstage(self, request: dict[str, Any]) -> dict[str, Any]:
        staging, name = str(path_in(request, "staging_target_path")), volume_id_in(request)

        async def unstage(lock: int) -> None:
            if (note := replica_notes.read(self._notes, name)) is not None:
                check_unpublished(name, note.device)
                await self._trimmer.before_unmount(name, lock)
            while mountinfo.read().at(staging):
                await threads.shared(syscalls.unmount, staging)

        await self._locks.on_device(name, unstage)
        return {}

    async def expand(self, request: dict[str, Any]) -> dict[str, Any]:
        (name, device, _), wanted = self._published(request), size_range(request)

        def check_size() -> None:
            if devices.size_of(device) < wanted.least:
                raise Refusal("UNAVAILABLE", "the replicated volume grows once both copies are current and have grown")

        async def expand(lock: int) -> int:
            _, _, mount = self._published(request)  # The node agent may have given the volume up during the wait.
            size = devices.size_of(device)
            await file_systems.grow(device, serving(self._notes, name).content, mount.point, lock)
            return size

        await _until_passes(check_size)
        return {"capacity_bytes": await self._locks.on_device(name, expand)}


def _has_room(device: Path, content: str) -> bool:
    return file_systems.size_on(device, content) < devices.size_of(device)


async def _until_passes(check: Callable[[], object]) -> None:
    """Repeat a check until it raises no Refusal. When the time is over, its last Refusal is raised."""
    end = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            check()
        except Refusal:
            if time.monotonic() >= end:
                raise
        else:
            return
        await asyncio.sleep(_LOOK_SECONDS)
