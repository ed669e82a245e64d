"""An index of volumes by disk: volumes with the same plugin and external ID are one disk."""

from __future__ import annotations

from itertools import islice

from volstore.core.model import Key, Volume
from volstore.core.ordered import Ordered


class Disks:
    """The keys of volumes by their disk. A volume without an external ID shares its disk with no other."""

    __slots__ = ("_in_use", "_keys")

    def __init__(self) -> None:
        self._keys: dict[tuple[str, str], Key | Ordered[Key]] = {}
        """By plugin and external ID. Most disks have one key, stored without a list."""
        self._in_use: dict[tuple[str, str], set[Key]] = {}

    def replace(self, key: Key, old: Volume | None, new: Volume | None) -> None:
        """Update the index from `old` to `new`; None if the volume is new or removed."""
        old_disk = (old.plugin_id, old.external_id) if old is not None and old.external_id else None
        new_disk = (new.plugin_id, new.external_id) if new is not None and new.external_id else None
        if old is None and new_disk is not None and new is not None and not new.in_use:
            self._add(new_disk, key)  # the usual order
            return
        if old_disk != new_disk:
            if old_disk is not None:
                self._remove(old_disk, key)
            if new_disk is not None:
                self._add(new_disk, key)
        was_used = old_disk if old is not None and old.in_use else None
        is_used = new_disk if new is not None and new.in_use else None
        if was_used != is_used:
            self._follow_use(key, was_used, is_used)

    def _add(self, disk: tuple[str, str], key: Key) -> None:
        there = self._keys.setdefault(disk, key)
        if isinstance(there, Ordered):
            there.add(key)
        elif there != key:
            self._keys[disk] = Ordered((there, key))

    def _remove(self, disk: tuple[str, str], key: Key) -> None:
        there = self._keys[disk]
        if isinstance(there, Ordered):
            there.remove(key)
        if not isinstance(there, Ordered) or not there:
            del self._keys[disk]

    def _follow_use(self, key: Key, old: tuple[str, str] | None, new: tuple[str, str] | None) -> None:
        if old is not None:
            used = self._in_use[old]
            used.remove(key)
            if not used:
                del self._in_use[old]
        if new is not None:
            self._in_use.setdefault(new, set()).add(key)

    def first(self, plugin_id: str, external_id: str) -> Key | None:
        there = self._keys.get((plugin_id, external_id))
        return next(iter(there)) if isinstance(there, Ordered) else there

    def sharing(self, volume: Volume, most: int) -> list[Key]:
        """Other volumes on the disk of `volume`, in order. At most `most`, as there may be 100,000."""
        there = self._keys.get((volume.plugin_id, volume.external_id))
        own = (volume.namespace, volume.id)
        if there is None or there == own:
            return []
        return [key for key in islice(there, most + 1) if key != own][:most] if isinstance(there, Ordered) else [there]

    def sharing_in_use(self, volume: Volume) -> list[Key]:
        """Other volumes on the disk of `volume` that have claims, in order."""
        used = self._in_use.get((volume.plugin_id, volume.external_id), ())
        return sorted(key for key in used if key != (volume.namespace, volume.id))
