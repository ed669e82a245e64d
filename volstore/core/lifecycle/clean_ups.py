"""Clean-ups: they remove a disk or snapshot that may exist under a name, and that no row lists.

CSI can't look a name up. So each round repeats the call that makes the thing, which answers with its ID, and deletes
that. Rounds are repeated, ever more rarely, until one has begun after the last moment at which a late call is expected.

A clean-up is begun only for what the operation provably made (names.py). Anything else stays, and is shown as leaked.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.lifecycle import lives, names, operations
from volstore.core.lifecycle.rows import (
    CANCELLED,
    CLEAN_UP,
    CREATE_VOLUME,
    CUT_SNAPSHOT,
    DELETE_VOLUME,
    DONE,
    LEAKED,
    NEVER,
    QUEUED,
    REMOVE_SNAPSHOT,
    SECOND,
    FullOperation,
    VolumeOperation,
    full_operation,
)
from volstore.core.rules import Refusal, quoted
from volstore.core.state import State

MOST_LEAKED_SNAPSHOTS = 10
"""So many are listed for one volume. A schedule that keeps failing may leak one every five minutes, for ever."""
_FIRST_PAUSE = 5 * SECOND
_ABSENT = ("INVALID_ARGUMENT", "OUT_OF_RANGE", "NOT_FOUND", "RESOURCE_EXHAUSTED")
"""A driver that had the thing would have answered with it instead."""


def begin(state: State, of: VolumeOperation, found: str = "", *, resumes: bool = False) -> str:
    """Queue the clean-up after a create or snapshot. `found`: the ID of what it made, if that is known. `resumes`: the
    create goes on after the first round."""
    one = VolumeOperation(
        kind=CLEAN_UP,
        call=of.call,
        plugin_id=of.plugin_id,
        namespace=of.namespace,
        volume_id=of.volume_id,
        name=of.name,
        csi_name=of.csi_name,
        external_id=of.external_id,
        volume=of.volume,
        topologies=of.topologies,
        parameters=of.parameters,
        secrets=of.secrets,
        caller=of.caller,
        place=of.place,
        home=of.home,
        executor=of.executor,
        doubt=True,
        late_until=of.late_until,
        partner=of.id if resumes else "",
        with_source=False,
        looked_at=state.log_time,
        modify_time=of.modify_time,
    )
    if lives.in_force(state):
        # A driver may take a call without the source for another request, and then lose sight of the first copy.
        source_first, asked = of.copies and of.doubt and not found, full_operation(of)
        one = replace(
            full_operation(one),
            source_size=asked.source_size if of.copies else 0,
            offered=asked.offered,
            source_first=source_first,
            with_source=source_first,
        )
    return operations.begin(state, _removing(one, found) if found else one)


def tries_source_first(clean_up: VolumeOperation) -> bool:
    return isinstance(clean_up, FullOperation) and clean_up.source_first and clean_up.call == CREATE_VOLUME


def try_without_source(state: State, clean_up: VolumeOperation) -> None:
    """The copy fails again, perhaps because its source is gone or the storage is full. A plain create copies nothing,
    and most drivers answer it with the disk's ID as well."""
    operations.rest(state, replace(full_operation(clean_up), source_first=False, with_source=False))


def is_listed(state: State, one: VolumeOperation, id: str) -> bool:
    """Whether the disk or snapshot is one that the registry keeps."""
    if one.of_snapshot:
        return state.lifecycle.snapshot(one.plugin_id, id) is not None
    key = one.plugin_id, id
    return state.first_on_disk(*key) is not None or state.lifecycle.disks.get(key) is not None


def _removing(one: VolumeOperation, id: str) -> VolumeOperation:
    if one.of_snapshot:
        return replace(one, call=REMOVE_SNAPSHOT, snapshot_id=id)
    return replace(one, call=DELETE_VOLUME, external_id=id)


def succeeded(state: State, one: VolumeOperation, id: str) -> None:
    if one.call in (DELETE_VOLUME, REMOVE_SNAPSHOT) or is_listed(state, one, id):
        _end_round(state, one)
    else:
        operations.rest(state, _removing(one, id))


def refused(state: State, one: VolumeOperation) -> None:
    """The driver has refused the call for good."""
    if one.call in (DELETE_VOLUME, REMOVE_SNAPSHOT):
        leak(state, one, one.error)
    elif one.copies and not one.with_source and one.code in ("ALREADY_EXISTS", "INVALID_ARGUMENT", "OUT_OF_RANGE"):
        operations.rest(state, replace(one, with_source=True))
    elif one.code in _ABSENT and not one.with_source:
        _end_round(state, one)
    else:
        leak(state, one, one.error)


def leak(state: State, one: VolumeOperation, why: str) -> None:
    """End any operation that may have left something behind."""
    id = one.snapshot_id if one.of_snapshot else one.external_id
    what = f"a {'snapshot' if one.of_snapshot else 'disk'} named {quoted(one.csi_name)}"
    text = f"plugin {one.plugin_id} may have {what}{f' with the ID {quoted(id)}' if id else ''} that nothing lists"
    if one.of_snapshot and lives.in_force(state) and _dismiss_oldest(state, one):
        text += ", and more such snapshots of this volume than are shown"
    operations.end(state, one, LEAKED, Refusal(409, f"{text}: {why}"))
    _resume(state, one)


def _dismiss_oldest(state: State, newest: VolumeOperation) -> bool:
    """Make room for one more leaked snapshot of a volume. Returns whether another had to go."""
    of_volume = state.lifecycle.about(newest.namespace, newest.volume_id)
    leaks = [other for other in of_volume if other.state == LEAKED and other.of_snapshot]
    if len(leaks) < MOST_LEAKED_SNAPSHOTS:
        return False
    oldest = min(leaks, key=lambda other: (other.create_index, other.id))
    operations.end(state, oldest, CANCELLED, Refusal(oldest.status, oldest.error))
    return True


def _end_round(state: State, one: VolumeOperation) -> None:
    one = replace(one, rounds=one.rounds + 1, with_source=False, failures=0, refusals=0, code="", error="")
    if isinstance(one, FullOperation):
        one = replace(one, source_first=False, progress_at=state.log_time)
    if one.looked_at >= one.late_until:
        operations.end(state, one, DONE)
    else:
        again = min(one.late_until, state.log_time + _FIRST_PAUSE * 4 ** min(one.rounds - 1, 4))
        if one.of_snapshot:
            one = replace(one, call=CUT_SNAPSHOT, snapshot_id="")
        else:
            one = replace(one, call=CREATE_VOLUME, external_id="")
        operations.store(state, replace(one, state=QUEUED, not_before=again))
    _resume(state, one)


def _resume(state: State, one: VolumeOperation) -> None:
    waiting = state.lifecycle.operations.get(one.partner)
    if waiting is not None and (waiting.state, waiting.not_before, waiting.partner) == (QUEUED, NEVER, one.id):
        operations.rest(state, waiting)


def abandon(state: State, one: VolumeOperation, how: str, refusal: Refusal, found: str = "") -> None:
    """End a create or snapshot without a result, and clean up what it may have made."""
    if (found or one.doubt) and lives.in_force(state):
        if (kept := None if one.of_snapshot else state.lifecycle.disk_named(one.plugin_id, one.csi_name)) is not None:
            state.lifecycle.put_disk(replace(kept, late_until=max(kept.late_until, one.late_until)))
            if found in ("", kept.external_id):
                operations.end(state, one, how, refusal)
                return
        if why := names.why_maybe_older(one):
            known = replace(one, snapshot_id=found) if one.of_snapshot else replace(one, external_id=found)
            leak(state, known, f"{why}, so it isn't deleted: {refusal.text.removeprefix('validation: ')}")
            return
    if found or one.doubt:
        one = replace(one, partner=begin(state, one, found))
    operations.end(state, one, how, refusal)
