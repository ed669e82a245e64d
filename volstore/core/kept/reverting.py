"""The end of a revert: the volume gets the copy of its snapshot as its disk, and its former disk goes to the bin.

CSI can't roll a disk back. So a revert is a create from the snapshot, for an ID that exists. Until the copy is whole
the volume keeps its disk, and a revert that fails or is cancelled has changed nothing.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.classes.rows import keep_deleted_of
from volstore.core.classes.use import class_of
from volstore.core.history.changes import REVERTED as BY_A_REVERT
from volstore.core.kept import keeping
from volstore.core.kept.rows import REVERTED
from volstore.core.lifecycle.rows import SECOND, CallResult, VolumeOperation, full_operation
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.volumes.rows import Volume, dated

KEPT_WITHOUT_A_BIN = 24 * 3600 * SECOND
"""The time in the bin for the former disk of a volume whose class has no `keep_deleted`."""


def volume_of(state: State, create: VolumeOperation) -> Volume | None:
    """The volume that the create reverts; None for a plain create."""
    return state.volume(create.namespace, create.volume_id) if full_operation(create).reverts else None


def late_refusal(state: State, create: VolumeOperation) -> Refusal | None:
    """Claims are refused during a revert, but a host may report a mount that nothing lists, or use the disk under
    another ID."""
    volume = volume_of(state, create)
    if volume is None:
        return None
    disk, attachments = (volume.plugin_id, volume.external_id), state.attachments
    if (
        volume.in_use
        or attachments.of_volume(*disk)
        or attachments.unlisted_on(*disk)
        or attachments.nameless_on(*disk)
    ):
        return Refusal(409, f"volume in use: {volume.id}: a host began to use it during the revert")
    return None


def swap_disk(state: State, volume: Volume, revert: VolumeOperation, result: CallResult) -> Volume:
    """The volume stays what it is, with its facts and its definition: Terraform would replace a volume whose source or
    requested capacity had changed."""
    keep = keep_deleted_of(class_of(state, volume)) or KEPT_WITHOUT_A_BIN
    former = replace(
        keeping.as_kept(state, volume, REVERTED),
        destroy_at=state.counted_from + keep,
        destroy_date=state.stamp + keep,
        despite_snapshots=full_operation(revert).snapshots_survive,
    )
    keeping.store(state, former)
    state.recorder.begin(revert.caller, BY_A_REVERT)
    reverted = replace(
        dated(volume),
        external_id=result.id,
        capacity=result.size,
        context=result.context,
        topologies=result.topologies,
        modify_index=state.index,
        touch_index=state.index,
        modify_time=state.stamp,
    )
    state.put_volume(reverted, ())
    return reverted
