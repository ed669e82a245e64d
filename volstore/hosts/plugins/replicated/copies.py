"""The calls that work on a copy's logical volumes: `ProvideCopy`, `RemoveCopy`, and the snapshots for backups."""

from pathlib import Path
from typing import Any

from volstore.hosts.csi import threads
from volstore.hosts.csi.requests import path_in, required
from volstore.hosts.csi.serving import Answer, Refusal
from volstore.hosts.plugins.lvm import backups, damage, devices, programs
from volstore.hosts.plugins.lvm.group import BLOCK, COPY
from volstore.hosts.plugins.replicated import mappings
from volstore.hosts.plugins.replicated.changes import CopyChanges
from volstore.hosts.plugins.replicated.naming import CopyNames, names_of, volume_id_in
from volstore.hosts.plugins.replicated.node import serving
from volstore.hosts.plugins.replicated.pool import Pool
from volstore.linux.filesystem.files import sync_file_system
from volstore.protocol.replica_notes import Note


class Copies:
    def __init__(self, pool: Pool, notes: Path) -> None:
        self._pool = pool
        self._notes = notes

    def answers(self) -> dict[str, Answer]:
        return {
            "ProvideCopy": self.provide,
            "RemoveCopy": self.remove,
            "MountBackupSnapshot": self.mount_snapshot,
            "RemoveBackupSnapshots": self.remove_snapshots,
        }

    async def provide(self, request: dict[str, Any]) -> dict[str, Any]:
        volume_id, pool, size = volume_id_in(request), required(request, "pool"), request.get("capacity_bytes", 0)
        names, settings = names_of(volume_id, required(request, "copy_id")), self._pool.settings
        if size <= 0 and request.get("may_create"):
            raise Refusal("INVALID_ARGUMENT", "a new copy needs capacity_bytes")

        async def provide(changes: CopyChanges) -> dict[str, Any] | None:
            has_data, has_meta = (name in changes.group.volumes for name in names)
            has_lost = has_data and damage.has_lost_blocks(changes.group.volumes[names.data])
            if has_lost and not await _is_in_pool(changes, names):
                has_data = has_lost = False
            if pool != settings.pool or not (has_meta if has_data else request.get("may_create")):
                return None
            self._pool.check_not_full()
            try:
                if has_data:
                    await _start(changes, names)
                    await changes.grow_copy(names, size)
                else:
                    await changes.create_copy(volume_id, names, size)
            except Refusal as refusal:
                if refusal.code != "RESOURCE_EXHAUSTED":
                    raise
                cure = self._pool.cure(f"add a disk with `vgextend {settings.group} DISK`")
                raise Refusal(refusal.code, f"{refusal.text}: {cure}") from None
            await _check_readable(changes, names)
            if has_lost:
                await changes.pass_loss_on(names)
            return {"data_device": str(changes.device(names.data)), "meta_device": str(changes.device(names.meta))}

        if (provided := await self._pool.use(provide)) is None:
            raise Refusal("NOT_FOUND", f"{settings.name} works, and doesn't have this copy")
        return provided

    async def remove(self, request: dict[str, Any]) -> dict[str, Any]:
        names = names_of(volume_id_in(request), required(request, "copy_id"))
        await self._pool.use(lambda changes: changes.remove_copy(names))
        return {}

    async def mount_snapshot(self, request: dict[str, Any]) -> dict[str, Any]:
        """LVM can't freeze a file system that lies above DRBD. So the snapshot is what a power cut just after a sync
        would leave, and its mount replays the journal."""
        volume_id, target = volume_id_in(request), path_in(request, "target_path")
        note = serving(self._notes, volume_id)
        if note.content == BLOCK:
            raise Refusal("INVALID_ARGUMENT", f"{volume_id} is a block volume, and has no files")
        names = names_of(volume_id, note.copy_id)
        if mounts := devices.mounts_of(note.device):  # The sync may hang, so it runs without the group's lock.
            await threads.shared(sync_file_system, Path(mounts[0].point))

        async def mount(changes: CopyChanges) -> None:
            await backups.remove_all(changes)
            self._pool.check_not_full()
            await _check_readable(changes, names)
            await self._check_up_to_date(volume_id, note)
            snapshot = await changes.backup_snapshot(changes.group.find(COPY, names.data))
            await self._check_up_to_date(volume_id, note)
            await backups.mount_snapshot(changes, snapshot, note.content, target)

        await self._pool.use(mount)
        return {}

    async def _check_up_to_date(self, volume_id: str, note: Note) -> None:
        disk = (await programs.run("drbdsetup", "dstate", str(note.minor))).partition("/")[0].strip()
        if disk != "UpToDate" or serving(self._notes, volume_id).copy_id != note.copy_id:
            raise Refusal("FAILED_PRECONDITION", f"this host's copy may lack writes: DRBD calls its disk {disk}")

    async def remove_snapshots(self, request: dict[str, Any]) -> dict[str, Any]:
        await self._pool.use(backups.remove_all)
        return {}


async def _is_in_pool(changes: CopyChanges, names: CopyNames) -> bool:
    """A repair may drop a whole thin volume from the pool. LVM then still lists that volume, but can't activate it."""
    try:
        await _start(changes, names)
    except programs.ProgramFailed:
        return False
    return True


async def _start(changes: CopyChanges, names: CopyNames) -> None:
    """Activate a copy's volumes. A device that a failure has left is replaced, which fails while DRBD has it open."""
    for device in map(changes.device, names):
        if devices.is_active(device) and not await mappings.are_readable([device]):
            await devices.deactivate(device, changes.lock)
    await changes.activate(*names)


async def _check_readable(changes: CopyChanges, names: CopyNames) -> None:
    if not await mappings.are_readable(map(changes.device, names)):
        raise Refusal("FAILED_PRECONDITION", f"{changes.group.path(names.data)} or its metadata can't be read")
