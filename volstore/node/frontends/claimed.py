"""The claims on this node, indexed once for each change: all waiting requests look at them then."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from volstore.node.reconcile.paths import VolumeKey
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.reconcile.record import DONE, STARTED, Target
from volstore.node.work import Attachment, Claim, TargetReport


class Claimed(NamedTuple):
    """A claim on this node, with the state of its target."""

    attachment: Attachment
    claim: Claim
    target: TargetReport | None

    @property
    def key(self) -> VolumeKey:
        return VolumeKey(self.attachment.plugin_id, self.attachment.external_id)


class _Index:
    def __init__(self, reconciler: Reconciler) -> None:
        self.all: list[Claimed] = []
        self.by_allocation: dict[str, list[Claimed]] = {}
        self.by_volume: dict[tuple[str, str], list[Claimed]] = {}
        self.by_path: dict[str, list[Claimed]] = {}
        self.keys: dict[str, set[VolumeKey]] = {}
        """Where an allocation has a target, or can get one before the work changes."""
        work, seen = reconciler.work, reconciler.seen
        targets = {
            (volume.plugin_id, volume.external_id, target.allocation_id): target
            for volume in (seen.attachments if seen else ())
            for target in volume.targets
        }
        for attachment in work.attachments if work else ():
            for claim in attachment.claims:
                id = claim.allocation_id
                one = Claimed(attachment, claim, targets.get((attachment.plugin_id, attachment.external_id, id)))
                self.all.append(one)
                self.by_allocation.setdefault(id, []).append(one)
                self.by_volume.setdefault((claim.namespace, claim.volume_id), []).append(one)
                self.by_path.setdefault(claim.path, []).append(one)
                self.keys.setdefault(id, set()).add(one.key)
        for key, record in reconciler.records.items():
            for id in record.targets:
                self.keys.setdefault(id, set()).add(key)


class Claims:
    def __init__(self, reconciler: Reconciler) -> None:
        self._reconciler = reconciler
        self._built: _Index | None = None
        self._of: tuple[object, ...] = ()

    @property
    def _index(self) -> _Index:
        facts = self._reconciler.work, self._reconciler.seen, self._reconciler.records
        if self._built is None or any(new is not old for new, old in zip(facts, self._of, strict=True)):
            self._built, self._of = _Index(self._reconciler), facts
        return self._built

    def all(self) -> Sequence[Claimed]:
        return self._index.all

    def of_volume(self, namespace: str, volume: str) -> Sequence[Claimed]:
        return self._index.by_volume.get((namespace, volume), ())

    def at(self, path: str) -> Sequence[Claimed]:
        """Those with this path of a user; for "", those without one."""
        return self._index.by_path.get(path, ())

    def find(self, allocation_id: str, volume: tuple[str, str] | None = None) -> Claimed | None:
        """A claim of an allocation. A scheduler's may have several: `volume` is a namespace and an ID."""
        for one in self._index.by_allocation.get(allocation_id, ()):
            if volume is None or (one.claim.namespace, one.claim.volume_id) == volume:
                return one
        return None

    def is_taken(self, allocation_id: str) -> bool:
        found = self.find(allocation_id)
        return found is not None and not found.claim.released

    def targets(self, allocation_id: str) -> dict[VolumeKey, Target]:
        """The allocation's targets that are on record now, whatever the registry says."""
        records = (self._reconciler.records.get(key) for key in self._index.keys.get(allocation_id, ()))
        return {one.key: one.targets[allocation_id] for one in records if one and allocation_id in one.targets}

    def is_set_up(self, allocation_id: str) -> bool:
        """Whether it has a target that is set up, or is being set up."""
        return any(one.progress.phase in (STARTED, DONE) for one in self.targets(allocation_id).values())
