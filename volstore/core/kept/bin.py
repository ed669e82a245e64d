"""The bin: deletes that wait, and the destruction of disks whose volumes aren't registered."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from volstore.common import refusals
from volstore.core.belongings import remove_volume
from volstore.core.classes.rows import keep_deleted_of
from volstore.core.classes.use import class_of
from volstore.core.events import Event
from volstore.core.facts.protection import advice, protection_refusal, protects
from volstore.core.history.changes import BINNED
from volstore.core.kept import keeping
from volstore.core.kept.rows import DELETED, KeptVolume
from volstore.core.lifecycle import deleting, guards, lives, operations, snapshots
from volstore.core.lifecycle.rows import CANCELLED, DELETE, DONE, SECOND, VolumeOperation
from volstore.core.rules import Refusal, quoted, short
from volstore.core.state import State
from volstore.core.store.rows import RowChanged
from volstore.core.volumes.rows import Volume

TRY_AGAIN = 60 * SECOND
"""The pause if a disk's time is over and something is in the way, such as a controller that is down."""
AFTER_A_FAILURE = 3600 * SECOND
"""The pause after the driver has refused to delete a disk."""
DUE_AT_ONCE = 32
"""The most disks that one move of log time begins to destroy."""
_WAITS_FOR = {
    refusals.HAS_SNAPSHOTS: "it has snapshots, which its plugin may destroy with it",
    refusals.PROTECTED: "it is protected",
}


def snapshots_refusal(state: State, volume: Volume) -> Refusal | None:
    """Some drivers destroy a disk's snapshots with it, though CSI forbids that."""
    taken = lives.snapshots_of(state, volume)
    if not taken:
        return None
    return Refusal(
        409,
        f"validation: volume {volume.id} has {len(taken)} snapshot(s), {quoted(taken[-1].name)} among them, and "
        f"plugin {volume.plugin_id} may destroy them with its disk: delete them first, or say --despite-snapshots "
        "(despite_snapshots=true)",
        refusals.HAS_SNAPSHOTS,
    )


def delete_volume(
    state: State, volume: Volume, secrets: dict[str, str], home: str, *, despite_snapshots: bool
) -> str | Refusal:
    """Delete a registered volume. Returns the ID of the operation that destroys its disk; "" if it went to the bin."""
    if not lives.in_force(state):
        return deleting.begin(state, volume, secrets, home)
    if why := guards.revert_words(state, volume):
        return Refusal(409, f"volume in use: {volume.id}: {why}; wait for that, or cancel it")
    is_begun = destruction_of(state, volume.plugin_id, volume.external_id) is not None
    refusal = protection_refusal(state, volume) or _protected_elsewhere(state, volume)
    if refusal := refusal or (None if despite_snapshots or is_begun else snapshots_refusal(state, volume)):
        return refusal
    if is_begun or not keep_deleted_of(class_of(state, volume)):
        return deleting.begin(state, volume, secrets, home)
    if refusal := deleting.use_refusal(state, volume):
        return refusal
    snapshots.make_way(state, volume)
    row = keeping.as_kept(state, volume, DELETED)
    _put_in_bin(state, replace(row, secrets=secrets, home=home, despite_snapshots=despite_snapshots))
    state.recorder.begin(state.recorder.caller, BINNED)
    remove_volume(state, volume)
    return ""


def _protected_elsewhere(state: State, volume: Volume) -> Refusal | None:
    rows = state.kept.on_disk(volume.plugin_id, volume.external_id)
    if any(row.namespace != volume.namespace and protects(state, row.volume, row.facts) for row in rows):
        text = f"validation: the disk of volume {volume.id} is protected by a kept volume of another namespace"
        return Refusal(409, text, refusals.PROTECTED)
    return None


def _put_in_bin(state: State, row: KeptVolume) -> None:
    """The delete is meant for the disk, so no other kept volume holds it any longer."""
    keeping.drop_all_on(state, *row.disk)
    keep = keep_deleted_of(class_of(state, row.volume))
    keeping.store(state, replace(row, destroy_at=state.log_time + keep, destroy_date=state.stamp + keep))


def destruction_of(state: State, plugin_id: str, external_id: str) -> VolumeOperation | None:
    """The unfinished operation that deletes the disk."""
    return next((found for found in state.lifecycle.on_disk(plugin_id, external_id) if found.kind == DELETE), None)


def kept_protection_refusal(state: State, row: KeptVolume) -> Refusal | None:
    if not protects(state, row.volume, row.facts):
        return None
    way_back = advice("volume restore", row.volume)
    text = f"validation: volume {row.volume.id} is protected: bring it back with {way_back}, and unprotect it"
    return Refusal(409, text, refusals.PROTECTED)


def _obstacle(state: State, row: KeptVolume) -> Refusal | None:
    """Why the disk of a kept volume must stay."""
    if refusal := kept_protection_refusal(state, row):
        return refusal
    others = (
        state.first_on_disk(*row.disk),
        *(other.volume for other in state.kept.on_disk(*row.disk) if other.id != row.id),
    )
    if other := next(filter(None, others), None):
        which = f"volume {other.id}" if other.namespace == row.namespace else "a volume of another namespace"
        return Refusal(409, f"volume in use: {row.volume.id}: {which} names the same disk")
    is_begun = destruction_of(state, *row.disk) is not None
    return None if row.despite_snapshots or is_begun else snapshots_refusal(state, row.volume)


def delete_kept(state: State, row: KeptVolume) -> str | Refusal:
    """As `delete_volume`, for a kept volume."""
    if destruction_of(state, *row.disk) is not None or not keep_deleted_of(class_of(state, row.volume)):
        return destroy(state, row)
    if refusal := _obstacle(state, row) or deleting.use_refusal(state, row.volume):
        return refusal
    _put_in_bin(state, replace(row, why=DELETED, date=state.stamp, create_index=state.index))
    return ""


def destroy(state: State, row: KeptVolume) -> str | Refusal:
    """Begin to destroy the disk, or join that. The row stays until the driver has deleted the disk."""
    begun = _obstacle(state, row) or deleting.begin(state, row.volume, row.secrets, row.home)
    if not isinstance(begun, Refusal):
        keeping.store(state, replace(row, destroy_at=0, error="", is_failing=False))
        operations.assign(state, row.volume.plugin_id)
    return begun


def follow_time(state: State) -> None:
    """Log time has moved: destroy the disks whose time in the bin is over."""
    for _ in range(DUE_AT_ONCE):
        row = state.kept.first_due(state.log_time)
        if row is None:
            return
        if isinstance(refusal := destroy(state, row), Refusal):
            error = _WAITS_FOR.get(refusal.reason) or short(refusal.text.removeprefix("validation: "))
            is_failing = refusal.reason not in _WAITS_FOR
            later = replace(row, destroy_at=state.log_time + TRY_AGAIN, error=error, is_failing=is_failing)
            if error == row.error:
                state.kept.put(later)  # readers see no change
            else:
                keeping.store(state, later)


def follow_deletes(state: State, events: Iterable[Event]) -> None:
    """The bin tries a failed destruction again later. After a cancelled one, the disk stays until the bin is
    emptied."""
    for event in events:
        match event:
            case RowChanged(old=VolumeOperation(ended=False), new=VolumeOperation(ended=True) as ended):
                if ended.kind != DELETE or ended.state == DONE:
                    continue
                for row in state.kept.on_disk(ended.plugin_id, ended.external_id):
                    if (row.namespace, row.volume.id) == (ended.namespace, ended.volume_id):
                        again = state.log_time + AFTER_A_FAILURE if row.in_bin and ended.state != CANCELLED else 0
                        error = short(ended.error.removeprefix("validation: "))
                        keeping.store(state, replace(row, destroy_at=again, error=error, is_failing=bool(again)))
