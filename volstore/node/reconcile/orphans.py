"""Unclaimed volumes on a host: mounts that the registry doesn't list, and volumes that are only staged."""

from __future__ import annotations

from typing import NamedTuple

from volstore.node.reconcile.paths import VolumeKey
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.reconcile.record import ABSENT, UNDOING, Record, Target
from volstore.node.reconcile.steps import STAGING


class Orphan(NamedTuple):
    """`item` is a target's, or STAGING. Then `target` is a former one, or stands for one if there was none."""

    key: VolumeKey
    item: str
    target: Target


def every(reconciler: Reconciler) -> list[Orphan]:
    return [one for record in reconciler.records.values() for one in _of(reconciler, record)]


def _of(reconciler: Reconciler, record: Record) -> list[Orphan]:
    desired = reconciler.wanted.get(record.key)
    listed = {claim.allocation_id for claim in desired.claims} if desired else set()
    found = [
        Orphan(record.key, item, target)
        for item, target in record.targets.items()
        if target.progress.phase != ABSENT and item not in listed
    ]
    if found or listed or (record.stage.phase == ABSENT and not record.lingers):
        return found
    namespace, name = (desired.namespace, desired.volume_id) if desired else ("", "")
    nameless = Target(allocation_id="", namespace=namespace, volume_id=name or record.external_id, read_only=False)
    return [Orphan(record.key, STAGING, next(reversed(record.targets.values()), nameless))]


def named(reconciler: Reconciler, what: str, namespace: str) -> list[Orphan]:
    """Those at a path, or of a volume."""
    return [
        one
        for one in every(reconciler)
        if what in (one.target.path, reconciler.paths.target(one.key, one.target.allocation_id))
        or (what == one.target.volume_id and one.target.namespace in ("", namespace))
        or (what == one.key.external_id and not one.target.allocation_id)
    ]


def goes(reconciler: Reconciler, one: Orphan) -> bool:
    """Whether the node agent removes it on its own."""
    progress = reconciler.records[one.key].progress(one.item)
    undoing = progress is not None and (progress.phase == UNDOING or progress.force)
    undoing = undoing or reconciler.records[one.key].lingers
    return undoing or one.key in reconciler.revoked or (one.item == STAGING and one.key in reconciler.wanted)


def why(reconciler: Reconciler, one: Orphan) -> str:
    """Why it is still here, and what helps."""
    if reconciler.work is None:
        return "no server has said yet whether it is claimed"
    reason = reconciler.waits(one.key).get(one.item, "it is being unmounted")
    if goes(reconciler, one):
        return reason
    return f"{reason} (volstore node adopt has it listed again, volstore unmount --force removes it)"


def going(reconciler: Reconciler, key: VolumeKey) -> str | None:
    """The reason for waiting while the node agent removes the orphans of a volume, "" without one; None once they are
    gone."""
    record = reconciler.records.get(key)
    left = [one for one in _of(reconciler, record) if goes(reconciler, one)] if record is not None else []
    if not left:
        return None
    reason = reconciler.waits(key).get(left[0].item, "")
    return f"it is still staged: {reason}" if reason and left[0].item == STAGING else reason
