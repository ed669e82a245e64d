"""Tells the node agent how full the volume group is, what lies in it, and what is wrong with it."""

from volstore.hosts.csi.storage_report import Contents, Item, StorageReport
from volstore.hosts.plugins.lvm import damage, devices, space
from volstore.hosts.plugins.lvm.group import SNAPSHOT, VOLUME, Group
from volstore.hosts.plugins.lvm.storage import Storage


class Reporter:
    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._used: dict[str, int] = {}
        """The bytes of each logical volume. LVM can only measure a thin volume while it is active, so the last figure
        is kept. It includes the blocks that the volume shares with its snapshots."""
        self._misplaced: set[str] = set()

    async def report(self, with_contents: bool) -> StorageReport:
        """Raises Refusal if the group has never been read."""
        shared, group = self._storage.shared, await self._storage.latest()
        name, shared_id = f"volume group {group.name}", group.uuid if shared else ""
        if why := await self._storage.why_unusable(fresh=True):
            return StorageReport(name=name, shared_id=shared_id, faults=(why,))
        group = await self._storage.latest()
        self._measure(group)
        of_kind = self._why_misplaced(group) if shared else damage.why_in_repair(group) or space.pool_fault(group)
        faults = (group.why_flagged, of_kind, damage.why_lost(group))
        return StorageReport(
            name=name,
            shared_id=shared_id,
            limits=space.limits(group, shared=shared),
            faults=tuple(filter(None, faults)),
            contents=Contents(disks=self._items(group, VOLUME), snapshots=self._items(group, SNAPSHOT))
            if with_contents
            else None,
        )

    def _why_misplaced(self, group: Group) -> str:
        """A volume counts only at the second look, because it seems misplaced at the moment when this host moves it."""
        before, self._misplaced = (
            self._misplaced,
            {name for name in group.own(VOLUME) if devices.is_misplaced(group, name)},
        )
        if not (names := sorted(before & self._misplaced)):
            return ""
        return (
            f"this host writes {', '.join(names[:3])} to a disk on which LVM doesn't have it, as after `pvmove` on "
            "another host, so those writes are lost at the next mount: create and grow nothing in the group, copy the "
            "data from the mounted volume to other storage, and then unmount the volume"
        )

    def _measure(self, group: Group) -> None:
        self._used = {name: used for name, used in self._used.items() if name in group.volumes}
        for name, volume in group.volumes.items():
            if self._storage.shared:
                self._used[name] = volume.size
            elif volume.data_percent is not None:
                self._used[name] = round(volume.size * volume.data_percent / 100)

    def _items(self, group: Group, kind: str) -> tuple[Item, ...]:
        return tuple(Item(id=name, used_bytes=self._used.get(name)) for name in group.own(kind))
