"""What a schedule does when it wakes, and when its operations end.

Pruning follows the rules of backups: age counts from the newest good snapshot, so nothing goes while none comes.
"""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec.structs import replace

from volstore.core.lifecycle import lives, snapshots
from volstore.core.lifecycle.rows import DONE, SECOND, VolumeOperation, VolumeSnapshot
from volstore.core.rules import Refusal, short
from volstore.core.schedules.giving import store
from volstore.core.schedules.rows import OFF, VolumeSchedule
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

NEWEST_KEPT = 3
"""So many of a volume's good scheduled snapshots stay, however old they are."""
TRY_AGAIN = 300 * SECOND
"""The pause after a failed snapshot, if the schedule itself isn't faster."""
GRACE = 10 * SECOND
"""A snapshot is late if it takes so much longer than the period."""


def run(state: State, row: VolumeSchedule) -> None:
    volume = state.volume(row.namespace, row.volume_id)
    assert volume is not None, "a schedule goes with its volume"
    if not row.taking and row.due <= state.log_time:
        row = _take(state, row, volume)
    if row.prunes:
        row = _prune(state, row, volume)
    store(state, row)


def _take(state: State, row: VolumeSchedule, volume: Volume) -> VolumeSchedule:
    """A small delay doesn't shift later snapshots. After a long one, the period counts anew: none is made up for."""
    now, every = state.log_time, row.schedule.every
    row = replace(row, begun=now, due=(row.due if now - row.due <= every // 2 else now) + every)
    begun = snapshots.take(state, volume, _name(state, volume), scheduled=True)
    return _failed(state, row, begun.text) if isinstance(begun, Refusal) else replace(row, taking=begun)


def _name(state: State, volume: Volume) -> str:
    """A new name, whatever the clock says: a known one would give the earlier snapshot."""
    date = datetime.fromtimestamp(min(max(state.stamp // SECOND, 0), 2**33), UTC)
    stem = f"{volume.id.encode()[:80].decode(errors='ignore')}-auto-{date:%Y%m%d-%H%M%S}"
    name, number, place = stem, 1, (volume.plugin_id, volume.namespace)
    while state.lifecycle.snapshot_named(*place, name) or state.lifecycle.taking(*place, name):
        number += 1
        name = f"{stem}-{number}"
    return name


def _failed(state: State, row: VolumeSchedule, why: str) -> VolumeSchedule:
    due = state.log_time + min(TRY_AGAIN, row.schedule.every)
    return replace(row, taking="", error=short(why.removeprefix("validation: ")), due=due)


def expired(state: State, volume: Volume, keep: int) -> list[VolumeSnapshot]:
    """The scheduled snapshots of the volume's disk that are too old, oldest first."""
    own = [
        one
        for one in state.lifecycle.snapshots_of(volume.namespace, volume.id)
        if one.scheduled and (one.plugin_id, one.external_id) == (volume.plugin_id, volume.external_id)
    ]
    if lives.in_force(state):  # those of a deleted volume with the same ID are the only way back to it
        own = [snapshot for snapshot in own if lives.has_source(state, snapshot)]
    # One that is being deleted is no reason to delete another.
    good = [one for one in own if one.ready and not state.lifecycle.dropping(one.plugin_id, one.id, state.log_time)]
    if len(good) < NEWEST_KEPT:
        return []
    first_kept, oldest = good[-NEWEST_KEPT].create_index, good[-1].taken_at - keep
    return [one for one in own if one.create_index < first_kept and one.taken_at < oldest]


def _prune(state: State, row: VolumeSchedule, volume: Volume) -> VolumeSchedule:
    """Begin the next deletion. Each snapshot gets one try, so one that can't go holds up no other."""
    for one in expired(state, volume, row.schedule.keep):
        if one.create_index <= (row.pruned_to or 0) or state.lifecycle.restoring(one.plugin_id, one.id):
            continue
        begun = snapshots.drop(state, one)
        if not isinstance(begun, Refusal):
            return replace(row, dropping=begun, pruned_to=one.create_index)
        row = replace(row, pruning_error=_not_deleted(one.name, begun.text))
    return replace(row, pruned_to=None)


def _not_deleted(name: str, why: str) -> str:
    return f"snapshot {short(name)} can't be deleted: {short(why.removeprefix('validation: '))}"


def ended(state: State, row: VolumeSchedule, operation: VolumeOperation) -> None:
    """One of the schedule's operations has ended."""
    why = operation.error or f"operation {operation.id} is {operation.state}"
    if operation.id == row.dropping:
        error = row.pruning_error if operation.state == DONE else _not_deleted(operation.name, why)
        row = replace(row, dropping="", pruning_error=error)
    elif operation.state != DONE:
        row = _failed(state, row, why)
    else:
        row = replace(row, taking="", error="", last_date=state.stamp or operation.modify_time)
        if row.pruned_to is None:
            row = replace(row, pruned_to=0, pruning_error="")
    store(state, row)


def trouble(state: State, row: VolumeSchedule) -> str:
    """What is wrong with the schedule; "" if nothing is."""
    if row.schedule == OFF:
        return ""
    if row.taking and state.log_time - row.begun > row.schedule.every + GRACE:
        return f"its snapshot is late: operation {row.taking} has run for more than a period"
    return f"its last snapshot failed: {row.error}" if row.error else row.pruning_error
