"""Orders volumes whose paths lie inside each other: the outer one comes first and leaves last. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from volstore.linux.mountinfo import MountTable
from volstore.node.reconcile.paths import VolumeKey
from volstore.node.reconcile.record import Record
from volstore.node.work import Attachment


class _Place(NamedTuple):
    """An allocation's path. It is neither `wanted` nor `leaving` if the registry doesn't list it."""

    key: VolumeKey
    item: str
    path: str
    volume: str
    wanted: bool
    leaving: bool

    def bound(self, records: Mapping[VolumeKey, Record]) -> tuple[str, str] | None:
        target = records[self.key].targets.get(self.item) if self.key in records else None
        return target.bound if target is not None and target.path == self.path else None

    def is_mounted(self, records: Mapping[VolumeKey, Record], table: MountTable) -> bool:
        return self.bound(records) in {mount.origin for mount in table.at(self.path)}


class Nesting:
    """The pairs of an outer and an inner path in the registry's work and the records. It contains their volumes."""

    def __init__(
        self,
        desired: Mapping[VolumeKey, Attachment],
        records: Mapping[VolumeKey, Record],
        revoked: Collection[VolumeKey],
    ) -> None:
        at: dict[str, list[_Place]] = {}
        for place in _places(desired, records, revoked):
            at.setdefault(place.path, []).append(place)
        self._pairs: dict[VolumeKey, list[tuple[_Place, _Place]]] = {}
        for path, inner_ones in at.items():
            above = path
            while above := above.rpartition("/")[0]:
                for pair in ((outer, inner) for outer in at.get(above, ()) for inner in inner_ones):
                    for key in {place.key for place in pair}:
                        self._pairs.setdefault(key, []).append(pair)

    def __contains__(self, key: VolumeKey) -> bool:
        return key in self._pairs

    def waits(self, key: VolumeKey, records: Mapping[VolumeKey, Record], table: MountTable) -> dict[str, str]:
        """The items of a volume that must wait for another path, with the reasons."""
        found = {}
        for outer, inner in self._pairs.get(key, ()):
            has_outer, has_inner = outer.is_mounted(records, table), inner.is_mounted(records, table)
            if inner.key == key and inner.wanted and not has_inner and not has_outer:
                if outer.wanted or outer.bound(records):
                    found[inner.item] = f"it lies inside {outer.path}, where volume {outer.volume} isn't mounted yet"
            # The inner mount point lies in the outer volume, and is given back before that leaves.
            elif (
                outer.key == key
                and outer.leaving
                and has_outer
                and (has_inner or (inner.leaving and inner.bound(records)))
            ):
                found[outer.item] = (
                    f"{outer.path} is busy: {inner.path} is mounted inside; unmount {inner.volume} first"
                )
        return found


def _places(
    desired: Mapping[VolumeKey, Attachment], records: Mapping[VolumeKey, Record], revoked: Collection[VolumeKey]
) -> Iterator[_Place]:
    listed = set()
    for key, attachment in desired.items():
        for claim in attachment.claims:
            if claim.path:
                listed.add((key, claim.allocation_id))
                leaving = claim.released or key in revoked
                yield _Place(key, claim.allocation_id, claim.path, claim.volume_id, not leaving, leaving)
    for key, record in records.items():
        for item, target in record.targets.items():
            if target.bound is not None and (key, item) not in listed:
                yield _Place(key, item, target.path, target.volume_id, False, key in revoked)
