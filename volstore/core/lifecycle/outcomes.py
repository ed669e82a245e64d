"""What follows when an attempt ends: by its node's report, with its lease, or with its node."""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attachments.unanswered_attach import LATE
from volstore.core.history.changes import REQUEST
from volstore.core.lifecycle import (
    clean_ups,
    creating,
    deleting,
    expanding,
    lives,
    names,
    operations,
    placement,
    questions,
    snapshots,
    texts,
)
from volstore.core.lifecycle.rows import (
    ASSIGNED,
    CANCELLED,
    CLEAN_UP,
    CREATE,
    CREATE_VOLUME,
    CUT_SNAPSHOT,
    DELETE,
    DELETE_VOLUME,
    EXPAND,
    FAILED,
    LEAKED,
    NEVER,
    QUEUED,
    REMOVE_SNAPSHOT,
    SNAPSHOT,
    CallResult,
    VolumeOperation,
    full_operation,
)
from volstore.core.nodes.executors import executors
from volstore.core.rules import Refusal, short
from volstore.core.state import State

MOST_REFUSALS = 10
"""Errors of the driver in a row after which an operation gives up: about five minutes."""
DUE_AT_ONCE = 256
"""The most operations that one move of log time changes."""
_GOES_ON = ("DEADLINE_EXCEEDED", "CANCELLED")
"""The driver may go on with the call, whoever says so."""
_PENDING = "ABORTED"
"""The driver is still at it, or at another call for the volume. Long copies answer so for hours."""
_MAY_LEAVE_A_PART = ("NOT_FOUND", "RESOURCE_EXHAUSTED")
"""Drivers say so in the middle of a copy, too: when they find its source gone, or the storage full."""
_PATIENCE = 3
"""Errors in a row of a snapshot's clean-up after which nothing waits for it any more."""
_MOST_PLACES = 32
"""The most places in which a create looks for room."""


def take(state: State, one: VolumeOperation, code: str, message: str, result: CallResult, *, unanswered: bool) -> None:
    """End the running attempt."""
    state.recorder.begin(one.caller, REQUEST)
    if code == "OK" and one.call in (CREATE_VOLUME, CUT_SNAPSHOT) and not result.id:
        code, message = "INTERNAL", "the plugin's answer has no ID"
    if code == "OK" or (code == "NOT_FOUND" and one.call in (DELETE_VOLUME, REMOVE_SNAPSHOT)):
        _succeed(state, replace(one, failures=0, refusals=0, code="", error=""), result)
    else:
        _fail(state, one, code, message, state.counted_from if unanswered else 0)
    operations.assign(state, one.plugin_id)


def _succeed(state: State, one: VolumeOperation, result: CallResult) -> None:
    if one.kind == CREATE:
        creating.succeeded(state, one, result)
    elif one.kind == EXPAND:
        expanding.succeeded(state, one, result)
    elif one.kind == DELETE:
        deleting.succeeded(state, one)
    elif one.kind == SNAPSHOT:
        snapshots.cut(state, one, result)
    elif one.kind == CLEAN_UP:
        clean_ups.succeeded(state, one, result.id)
    else:
        snapshots.dropped(state, one)


def _fail(state: State, one: VolumeOperation, code: str, message: str, open_at: int) -> None:
    """`open_at`: the log time until which a call without an answer may have been sent; 0 if it had an answer."""
    if not open_at and (code in _GOES_ON or (code == _PENDING and one.call == DELETE_VOLUME)):
        open_at = state.counted_from
    is_certain = not open_at and (code in texts.FINAL or code == "NOT_SENT")
    is_refusal = not open_at and code not in (_PENDING, "NOT_SENT")
    refusal = texts.of_operation(one, code, message)
    one = replace(
        one,
        failures=one.failures + 1,
        refusals=one.refusals + is_refusal,
        late_until=max(one.late_until, open_at and open_at + LATE),
        code=code,
        status=refusal.status,
        error=refusal.text,
    )
    if not is_certain:
        one = _in_doubt(one)
    is_busy = one.kind == CLEAN_UP and code == "FAILED_PRECONDITION"
    if one.cancelled:
        _give_up(state, _with_part_removed(state, one), CANCELLED, creating.cancellation(one))
    elif one.refusals >= MOST_REFUSALS and _may_be_older(state, one):
        clean_ups.leak(state, one, f"it may be older than this request, so it isn't deleted: {refusal.text}")
    elif is_refusal and clean_ups.tries_source_first(one):
        clean_ups.try_without_source(state, one)
    elif is_certain and (elsewhere := _with_room_elsewhere(state, one)) is not None:
        operations.rest(state, elsewhere)
    elif (is_certain and code in texts.FINAL and not is_busy) or one.refusals >= MOST_REFUSALS:
        _give_up(state, _with_part_removed(state, one), FAILED, refusal)
    elif _copies(state, one) and not is_certain and (open_at or code != _PENDING):
        creating.begin_again(state, one)
    else:
        operations.rest(state, one, min(2 ** min(one.failures - 1, 6), 60 if is_refusal else 15))
        if one.kind == CLEAN_UP and one.of_snapshot and one.refusals >= _PATIENCE and lives.in_force(state):
            _stop_holding_up(state, one)


def _copies(state: State, operation: VolumeOperation) -> bool:
    """Whether the operation's call copies bytes. Once a snapshot has its ID, its calls only ask whether it is ready."""
    if operation.kind == SNAPSHOT:
        return not operation.snapshot_id and lives.in_force(state)
    return operation.kind == CREATE and operation.copies


def _with_part_removed(state: State, operation: VolumeOperation) -> VolumeOperation:
    """The refused operation, after a clean-up was begun for the part of a copy that the driver may have left."""
    if not (lives.in_force(state) and _copies(state, operation) and operation.code in _MAY_LEAVE_A_PART):
        return operation
    if operation.doubt or names.why_maybe_older(operation):
        return _in_doubt(operation)  # to give it up then cleans up, or reports the leak
    return replace(operation, partner=clean_ups.begin(state, replace(_in_doubt(operation), doubt=False)))


def _with_room_elsewhere(state: State, create: VolumeOperation) -> VolumeOperation | None:
    """The create for its next attempt, if its controller's place is full and another place may take the disk."""
    if not (lives.in_force(state) and create.kind == CREATE and create.code == "RESOURCE_EXHAUSTED"):
        return None
    if create.copies or create.doubt or create.home or create.executor_at is None:
        return None
    exhausted = (*full_operation(create).exhausted, create.executor_at)
    fitting = placement.fitting(executors(state, create.plugin_id, *placement.abilities(create)), create.place)
    if len(exhausted) >= _MOST_PLACES or not placement.untried(fitting, exhausted):
        return None
    return replace(full_operation(create), exhausted=exhausted, failures=0, refusals=0)


def _stop_holding_up(state: State, clean_up: VolumeOperation) -> None:
    """A snapshot's clean-up keeps failing. The snapshot that waits for it fails with its own error. If the volume's
    delete waits, the clean-up ends as leaked: it can find nothing once the disk is gone."""
    waiting = state.lifecycle.operations.get(clean_up.partner)
    if waiting is not None and (waiting.state, waiting.not_before) == (QUEUED, NEVER):
        operations.end(state, waiting, FAILED, Refusal(waiting.status, waiting.error))
    if any(other.kind == DELETE for other in state.lifecycle.on_disk(clean_up.plugin_id, clean_up.external_id)):
        clean_ups.leak(state, clean_up, clean_up.error)


def _may_be_older(state: State, one: VolumeOperation) -> bool:
    """Whether a clean-up might find, under the user's own name, what somebody made without this registry."""
    if one.csi_name != one.name or not one.doubt:
        return False
    if one.kind == SNAPSHOT:
        return not (one.scheduled or one.snapshot_id)
    return one.kind == CREATE and state.lifecycle.disk_named(one.plugin_id, one.name) is None


def _in_doubt(one: VolumeOperation) -> VolumeOperation:
    """A disk that the attempt made may lie on its executor's host."""
    if one.kind == CREATE and one.executor_at is not None:
        return replace(one, doubt=True, place=(one.executor_at,), home=one.executor)
    return replace(one, doubt=True)


def _give_up(state: State, one: VolumeOperation, how: str, refusal: Refusal) -> None:
    if one.kind == CREATE:
        clean_ups.abandon(state, one, how, refusal)
    elif one.kind == SNAPSHOT:
        snapshots.abandon(state, one, how, refusal)
    elif one.kind != CLEAN_UP:
        operations.end(state, one, how, refusal)
    elif how == CANCELLED:
        clean_ups.leak(state, one, "its clean-up was cancelled")
    else:
        clean_ups.refused(state, one)


def cancel(state: State, id: str) -> Refusal | None:
    """Cancel an operation, or dismiss a leaked one. A call that is running may still succeed."""
    one = state.lifecycle.operations.get(id)
    if one is None:
        return Refusal(404, f"no operation {short(id)}: it is over, or never was")
    if one.state == LEAKED:
        operations.end(state, one, CANCELLED, Refusal(one.status, one.error))
    elif one.state == ASSIGNED:
        operations.store(state, replace(one, cancelled=True))
    elif one.state == QUEUED:
        _give_up(state, one, CANCELLED, creating.cancellation(one))
        operations.assign(state, one.plugin_id)
    elif one.state != CANCELLED:
        return Refusal(409, f"operation {one.id} is over: it is {one.state}")
    return None


def follow_time(state: State) -> None:
    """Log time moved: end leases, begin due attempts, and forget ended operations."""
    questions.forget_expired(state)
    plugins: set[str] = set()
    for _ in range(DUE_AT_ONCE):
        one = state.lifecycle.first_due(state.log_time)
        if one is None:
            break
        plugins.add(one.plugin_id)
        if one.ended:
            state.lifecycle.forget(one.id, state.index)
        elif one.state == ASSIGNED:
            _fail(state, one, "UNKNOWN", f"node {one.executor} didn't say how the call ended", state.log_time)
        else:
            _wake(state, one)
    for plugin_id in sorted(plugins):
        operations.assign(state, plugin_id)


def _wake(state: State, one: VolumeOperation) -> None:
    state.lifecycle.store_quietly(replace(one, not_before=0))


def follow_node(state: State, node_id: str) -> None:
    """A node has reported, or was lost, fenced or removed."""
    if not state.lifecycle.operations.rows:
        return
    node, host = state.node(node_id), state.attachments.host(node_id)
    plugins = set(node.controller_plugins if node is not None else ())
    if node is None or node.status == "down" or host is None or host.fenced:
        for one in state.lifecycle.assigned_to(node_id):
            plugins.add(one.plugin_id)
            _fail(state, one, "UNKNOWN", f"node {node_id} was lost during the call", one.lease_until)
    for plugin_id in sorted(plugins):
        operations.assign(state, plugin_id)


def follow_mounts(state: State, node_id: str) -> None:
    """A node has reported its mounts. The delete of a disk that it has after all must stop."""
    host = state.attachments.host(node_id)
    for one in state.lifecycle.unfinished() if host is not None and host.unexpected else ():
        volume = deleting.victim(state, one) if one.kind == DELETE else None
        if volume is not None and deleting.in_use(state, volume):
            cancel(state, one.id)
