"""An index of volumes by disk: volumes with the same plugin and external ID are one disk."""

from __future__ import annotations

from itertools import islice

from volstore.core.store.frozen import NOTHING
from volstore.core.store.tables import Ordered
from volstore.core.volumes.rows import Key, Volume


class Disks:
    """The keys of volumes by their disk. A volume without an external ID shares its disk with no other."""

    __slots__ = ("_in_use", "_keys")

    def __init__(self) -> None:
        self._keys: dict[str, dict[str, Key | Ordered[Key]]] = {}
        """By plugin and external ID. Most disks have one key, stored without a list."""
        self._in_use: dict[tuple[str, str], set[Key]] = {}

    def add(self, key: Key, volume: Volume) -> None:
        if not volume.external_id:
            return
        disks = self._keys.get(volume.plugin_id) or self._keys.setdefault(volume.plugin_id, {})
        there = disks.setdefault(volume.external_id, key)
        if there is key:
            return
        if isinstance(there, Ordered):
            there.add(key)
        else:
            disks[volume.external_id] = Ordered((there, key))

    def remove(self, key: Key, volume: Volume) -> None:
        if not volume.external_id:
            return
        disks = self._keys[volume.plugin_id]
        there = disks[volume.external_id]
        if isinstance(there, Ordered) and len(there) > 1:
            there.remove(key)
        elif len(disks) > 1:
            del disks[volume.external_id]
        else:
            del self._keys[volume.plugin_id]

    def follow_use(self, key: Key, old: Volume | None, new: Volume | None) -> None:
        """`old` and `new`: the volume before and after a change; None unless it is in use then."""
        if old is not None and old.external_id:
            used = self._in_use[old.plugin_id, old.external_id]
            used.remove(key)
            if not used:
                del self._in_use[old.plugin_id, old.external_id]
        if new is not None and new.external_id:
            self._in_use.setdefault((new.plugin_id, new.external_id), set()).add(key)

    def first(self, plugin_id: str, external_id: str) -> Key | None:
        there = self._keys.get(plugin_id, NOTHING).get(external_id)
        return next(iter(there)) if isinstance(there, Ordered) else there

    def sharing(self, volume: Volume, most: int) -> list[Key]:
        """Other volumes on the disk of `volume`, in order. At most `most`, as there may be 100,000."""
        there = self._keys.get(volume.plugin_id, NOTHING).get(volume.external_id)
        own = (volume.namespace, volume.id)
        if there is None or there == own:
            return []
        return [key for key in islice(there, most + 1) if key != own][:most] if isinstance(there, Ordered) else [there]

    def sharing_in_use(self, volume: Volume) -> list[Key]:
        """Other volumes on the disk of `volume` that have claims, in order."""
        used = self._in_use.get((volume.plugin_id, volume.external_id), ())
        return sorted(key for key in used if key != (volume.namespace, volume.id))
