"""The queue of operations: they are begun, assigned, rested and ended here. outcomes.py says when.

A disk has one assigned operation at a time, and a plugin as many as its agents allow. Attaches count separately.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.lifecycle import lives, placement, sizes
from volstore.core.lifecycle.rows import (
    ASSIGNED,
    CLEAN_UP,
    CREATE_VOLUME,
    CUT_SNAPSHOT,
    DELETE,
    EXPAND,
    LEAKED,
    OPERATION_PREFIX,
    QUEUED,
    SECOND,
    VolumeOperation,
    full_operation,
)
from volstore.core.lifecycle.tables import yields
from volstore.core.nodes.executors import Executor, at_once, executors
from volstore.core.rules import Refusal, short
from volstore.core.state import State
from volstore.core.store.frozen import NOTHING
from volstore.core.volumes.rows import Topology

LEASE = 90 * SECOND
"""It must be longer than one move of log time."""
KEPT = 3600 * SECOND
MOST_ENDED = 2000
"""Ended operations are kept so long, and so many of them."""
MOST_UNFINISHED = 1000
"""In one namespace."""
_LOOKED_AT = 2000
"""The most waiting operations that one command looks at."""


def crowd_refusal(state: State, namespace: str, more: int = 1) -> Refusal | None:
    if state.lifecycle.unfinished_in(namespace) + more <= MOST_UNFINISHED:
        return None
    return Refusal(429, f"namespace {short(namespace)} may have {MOST_UNFINISHED} unfinished operations: repeat later")


def begin(state: State, one: VolumeOperation) -> str:
    """Queue a new operation, and return its ID. Call `assign` before the command ends."""
    number = 0
    while state.lifecycle.operations.get(id := f"{OPERATION_PREFIX}{state.index}-{number}") is not None:
        number += 1
    if lives.in_force(state):
        one = replace(full_operation(one), progress_at=state.log_time)
    caller = one.caller or state.recorder.caller
    date = state.stamp or one.modify_time  # a move of log time has no date
    store(state, replace(one, id=id, caller=caller, create_index=state.index, create_time=date))
    return id


def store(state: State, one: VolumeOperation) -> None:
    old = state.lifecycle.operations.get(one.id)
    state.lifecycle.store(replace(one, modify_index=state.index, modify_time=state.stamp or one.modify_time))
    for row in (old, one):
        if row is not None and row.state == ASSIGNED:
            state.attachments.touch(row.executor, state.index)


def rest(state: State, one: VolumeOperation, seconds: int = 0) -> None:
    """Queue it for another attempt."""
    store(state, replace(one, state=QUEUED, not_before=state.log_time + seconds * SECOND if seconds else 0))


def end(state: State, one: VolumeOperation, how: str, refusal: Refusal | None = None) -> None:
    """End it, and drop its secrets. A leaked one stays until somebody dismisses it."""
    if one.kind == EXPAND and lives.in_force(state):
        sizes.note_end(state, one, how)
    forget_at = 0 if how == LEAKED else max(state.log_time + KEPT, one.late_until)
    status, error = (refusal.status, refusal.text) if refusal else (0, "")
    one = replace(one, state=how, status=status, error=error, code=one.code if error else "", forget_at=forget_at)
    store(state, replace(one, volume=None, secrets=NOTHING, parameters=NOTHING))
    oldest = state.lifecycle.oldest_beyond(MOST_ENDED)
    if oldest is not None and not oldest.holds(state.log_time):
        state.lifecycle.forget(oldest.id, state.index)


def assign(state: State, plugin_id: str) -> None:
    """Begin attempts for the plugin's oldest operations that can have one. Schedules get only half of the plugin's
    calls, so that a volume's first mount doesn't wait behind a row of slow snapshots."""
    lifecycle = state.lifecycle
    free = at_once(state, plugin_id) - lifecycle.running(plugin_id)
    free_for_schedules = max(1, at_once(state, plugin_id) // 2) - lifecycle.running_for_schedules(plugin_id)
    able: dict[tuple[str, ...], list[Executor]] = {}
    chosen: list[tuple[VolumeOperation, Executor]] = []
    disks: set[str] = set()
    for number, one in enumerate(lifecycle.ready(plugin_id)):
        if len(chosen) >= free or number == _LOOKED_AT or (yields(one) and free_for_schedules <= 0):
            break
        if one.external_id and (one.external_id in disks or lifecycle.running(plugin_id, one.external_id)):
            continue
        if one.kind == DELETE and len(lifecycle.on_disk(plugin_id, one.external_id)) > 1:
            continue  # a snapshot's clean-up needs the disk to find what it looks for
        if (needs := placement.abilities(one)) not in able:
            able[needs] = executors(state, plugin_id, *needs)
        if able[needs] and (executor := placement.choose(state, one, able[needs])):
            chosen.append((one, executor))
            disks.add(one.external_id)
            free_for_schedules -= yields(one)
    for one, executor in chosen:
        looks = one.kind == CLEAN_UP and one.call in (CREATE_VOLUME, CUT_SNAPSHOT)
        store(
            state,
            replace(
                one,
                state=ASSIGNED,
                attempt=one.attempt + 1,
                executor=executor.node_id,
                executor_at=Topology(executor.topology) if executor.topology else None,
                lease_until=state.counted_from + LEASE,
                looked_at=state.log_time if looks else one.looked_at,
            ),
        )


def attempt_of(state: State, id: str, attempt: int) -> VolumeOperation | Refusal:
    """The operation, if this is its running attempt."""
    one = state.lifecycle.operations.get(id)
    if one is None or one.ended:
        return Refusal(409, f"operation {short(id)} is over, or never was")
    if one.state != ASSIGNED or one.attempt != attempt:
        return Refusal(409, f"attempt {attempt} of operation {one.id} was superseded")
    return one


def renew(state: State, id: str, attempt: int) -> Refusal | None:
    one = attempt_of(state, id, attempt)
    if isinstance(one, Refusal):
        return one
    if one.cancelled:
        return Refusal(409, f"operation {one.id} was cancelled")
    state.lifecycle.store_quietly(replace(one, lease_until=state.counted_from + LEASE))
    return None
