"""Controller calls: queued with the attachment that needs them, assigned at once if possible, repeated until they
succeed.

Everything is decided in `apply`: one entry has an outcome and all its consequences. A plugin has a few assigned calls
at a time, each for another disk. An attempt belongs to its node until it is reported, its lease ends or the node is
fenced. Before that, no other node makes a call for the same volume.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attachments import unanswered_attach
from volstore.core.attachments.rows import (
    ASSIGNED,
    ATTACH,
    ATTACHED,
    ATTACHING,
    DETACH,
    DETACHING,
    LEAVING,
    NEVER,
    QUEUED,
    Attachment,
    AttemptResult,
    Operation,
    WatchedAttachment,
)
from volstore.core.nodes import executors
from volstore.core.nodes.rows import controller_calls
from volstore.core.rules import Refusal
from volstore.core.state import State

SECOND = 10**9
CALL_SECONDS = 120
"""Seconds after which an agent ends a controller's call."""
LEASE = (CALL_SECONDS + 30) * SECOND
CONFIRM_AFTER = 6 * SECOND
"""Log time between a successful detach and the one that confirms it, if an earlier call may still run."""
MOST_AT_ONCE = 16
"""The most attaches and detaches of a plugin at once. A driver may take them in turn, and all must end in time."""
DUE_AT_ONCE = 256
"""The most calls that one move of log time may start."""
_SHOWN = 1024
"""The most characters kept of a driver's message."""

_BACKOFFS = {
    "NOT_SENT": (1, 30),
    "FAILED_PRECONDITION": (10, 300),
    "RESOURCE_EXHAUSTED": (10, 300),
    **dict.fromkeys(
        (
            "INVALID_ARGUMENT",
            "ALREADY_EXISTS",
            "OUT_OF_RANGE",
            "UNIMPLEMENTED",
            "PERMISSION_DENIED",
            "UNAUTHENTICATED",
            "NOT_FOUND",
        ),
        (10, 300),
    ),
}
"""Backoff in seconds by gRPC code: the first delay and the longest. For other codes: _UNKNOWN."""
_UNKNOWN = (1, 60)
_CERTAIN = frozenset(_BACKOFFS)
"""Codes after which the driver certainly no longer executes the call."""


def settle(state: State, row: Attachment) -> None:
    """Store `row` after applying what follows from it, and queue or cancel its controller call."""
    attachments = state.attachments
    call = attachments.call(row.operation_id)
    if row.state == DETACHING and row.live and call is not None:  # as `comes_back` allows
        attachments.remove_call(call.id, state.index)
        row, call = replace(row, state=ATTACHING, operation_id="", error="", since=state.index), None
    if row.state in (ATTACHING, ATTACHED) and not row.live:
        row = replace(row, state=LEAVING, since=state.index)
    elif row.state == LEAVING and row.live:
        row = replace(row, state=ATTACHING if call is not None else ATTACHED, since=state.index)
    if row.state == LEAVING and not row.claims and not row.staged:
        row = replace(row, state=DETACHING, since=state.index)
    if row.state == DETACHING:
        _lose(state, row, call)
    elif row.state == ATTACHING and call is None:
        _queue(state, row, ATTACH)
    else:
        attachments.put(row, state.index)


def _lose(state: State, row: Attachment, call: Operation | None) -> None:
    """The node no longer has anything of the volume, or is off."""
    attachments = state.attachments
    if call is not None and call.kind == ATTACH and call.state == QUEUED:
        attachments.remove_call(call.id, state.index)
        row, call = replace(row, operation_id=""), None
        if not row.was_attached and not row.doubt:
            row = replace(row, needs_attach=False)
    if call is not None:  # a running attach must end first; a queued detach is what we need
        attachments.put(row, state.index)
    elif row.needs_attach:
        _queue(state, row, DETACH)
    elif attachments.get(row.key) is not None:
        attachments.remove(row.key, state.index)


def _queue(state: State, row: Attachment, kind: str) -> None:
    attachments, number = state.attachments, 0
    while attachments.call(id := f"op-{state.index}-{number}") is not None:
        number += 1
    attachments.put(replace(row, operation_id=id), state.index)
    attachments.put_call(
        Operation(id=id, kind=kind, plugin_id=row.plugin_id, external_id=row.external_id, node_id=row.node_id),
        state.index,
    )
    assign(state, row.plugin_id)


def assign(state: State, plugin_id: str) -> None:
    """Assign the plugin's due calls to a node, oldest first, while it may have more and a node can make them."""
    queue, most = state.attachments.queue, min(executors.at_once(state, plugin_id), MOST_AT_ONCE)
    while (running := len(queue.running(plugin_id))) < most and (due := queue.oldest_due(plugin_id, state.log_time)):
        node = state.node(_executor_for(state, due) or "")
        if node is None or (running and not controller_calls(node, plugin_id)):  # an older agent makes one at a time
            return
        _begin_attempt(state, due, node.id)


def _begin_attempt(state: State, due: Operation, executor: str) -> None:
    state.attachments.put_call(
        replace(
            due,
            state=ASSIGNED,
            attempt=due.attempt + 1,
            executors=(*due.executors[-7:], executor),
            lease_until=state.counted_from + LEASE,
            not_before=0,
        ),
        state.index,
    )


def _executor_for(state: State, call: Operation) -> str | None:
    """A service's disk is attached by its new host, and detached by any other than its old one, if they can. The old
    one may be shutting down, and would keep a call for its whole lease."""
    row = state.attachments.get(call.attachment_key)
    if row is not None and any(map(state.standbys.has_queue, row.volumes)):
        if call.kind == ATTACH and _can_call(state, call.node_id, call.plugin_id):
            return call.node_id
        if call.kind == DETACH and (other := executor_of(state, call.plugin_id, but=call.node_id)):
            return other
    return executor_of(state, call.plugin_id)


def executor_of(state: State, plugin_id: str, *, but: str = "") -> str | None:
    """The first node, by ID, with an agent and a healthy controller of the plugin."""
    controllers, _ = state.instances.node_ids(plugin_id)
    return next((id for id in sorted(controllers) if id != but and _can_call(state, id, plugin_id)), None)


def _can_call(state: State, node_id: str, plugin_id: str) -> bool:
    node = state.node(node_id)
    if node is None or not executors.can_call(state, node, plugin_id):
        return False
    info = node.controller_plugins[plugin_id].controller_info
    return info is not None and info.supports_attach_detach


def attaches(state: State, plugin_id: str) -> bool:
    """Whether the plugin's controllers say that its volumes must be attached to a node."""
    plugin = state.plugin_row(plugin_id)
    if plugin is not None and plugin.controller_required:
        return True
    return any(
        fingerprint.controller_info is not None and fingerprint.controller_info.supports_attach_detach
        for _, fingerprint in state.controller_instances(plugin_id)
    )


def check_outcome(state: State, command: AttemptResult, *, strict: bool, counts_once: bool) -> Refusal | None:
    call = state.attachments.call(command.id)
    if call is None:
        return Refusal(409, f"operation {command.id} is over, or never was: drop its outcome")
    if not 1 <= command.attempt <= call.attempt:
        return Refusal(409, f"operation {call.id} has had no attempt {command.attempt}: it is at {call.attempt}")
    # An older attempt's success counts between two attempts. While another attempt runs, wait for that one.
    counts = command.attempt == call.attempt if call.state == ASSIGNED else _succeeded(call, command, strict)
    if counts_once and call.state == QUEUED and call.confirmed:
        counts = False  # another detach must confirm the first; a repeated answer isn't one
    if not counts:
        return Refusal(409, f"attempt {command.attempt} of operation {call.id} was superseded: drop its outcome")
    return None


def _succeeded(call: Operation, command: AttemptResult, strict: bool) -> bool:
    """In CSI a detach's NOT_FOUND says that the volume may still be attached. Commands before level 9 take it as OK."""
    lenient = call.kind == DETACH and not strict
    return command.code == "OK" or (lenient and command.code == "NOT_FOUND")


def take_outcome(
    state: State,
    command: AttemptResult,
    *,
    unanswered: bool,
    strict: bool,
    counts_once: bool = True,
    watches: bool = True,
    asks_own_node: bool = True,
) -> Refusal | None:
    """End an attempt. `unanswered`: the driver may still execute the call. `strict`: NOT_FOUND doesn't end a detach,
    and UNIMPLEMENTED isn't repeated.

    Only retired commands turn the others off. `counts_once`: a repeated result doesn't confirm a detach. `watches`:
    unanswered attaches are waited for. `asks_own_node`: after another node's NOT_FOUND, the volume's own node tries.
    """
    refusal = check_outcome(state, command, strict=strict, counts_once=counts_once)
    call = state.attachments.call(command.id)
    if refusal is not None or call is None:
        return refusal
    row = state.attachments.get(call.attachment_key)
    if row is None:
        raise ValueError("an operation's attachment is there as long as the operation is")
    if watches:
        row = unanswered_attach.watched(state, call, row)
    if asks_own_node and command.code == "NOT_FOUND" and _own_node_may_know(state, call):
        state.attachments.put(row, state.index)
        _begin_attempt(state, call, call.node_id)
    elif _succeeded(call, command, strict):
        _succeed(state, call, row, command)
    else:
        _fail(state, call, row, command.code, command.message, unanswered=unanswered)
        failed = state.attachments.call(call.id)
        if strict and command.code == "UNIMPLEMENTED" and failed is not None:
            state.attachments.put_call(replace(failed, not_before=NEVER), state.index)
    assign(state, call.plugin_id)
    return None


def _own_node_may_know(state: State, call: Operation) -> bool:
    """Some drivers run a controller on each host that knows only this host (measured: hostpath, mock)."""
    return call.state == ASSIGNED and call.executor != call.node_id and _can_call(state, call.node_id, call.plugin_id)


def _succeed(state: State, call: Operation, row: Attachment, command: AttemptResult) -> None:
    attachments = state.attachments
    if call.kind == ATTACH:
        attachments.remove_call(call.id, state.index)
        row = replace(row, operation_id="", publish_context=command.publish_context, was_attached=True, error="")
        if isinstance(row, WatchedAttachment):
            row = unanswered_attach.answered(call, row, command.attempt)
        if row.state == ATTACHING:
            row = replace(row, state=ATTACHED, since=state.index)
        settle(state, row)
        return
    if row.doubt and not call.confirmed:
        again = state.log_time + CONFIRM_AFTER
        if isinstance(row, WatchedAttachment):
            error = unanswered_attach.COMING.format(call.id) if row.attach_until > again else ""
            attachments.put(replace(row, error=error), state.index)
            again = max(again, row.attach_until)
        attachments.put_call(replace(call, state=QUEUED, confirmed=True, failures=0, not_before=again), state.index)
        return
    attachments.remove_call(call.id, state.index)
    attachments.remove(row.key, state.index)


def _fail(state: State, call: Operation, row: Attachment, code: str, message: str, *, unanswered: bool = True) -> None:
    """Repeat a failed call. Undo an attach that is no longer needed."""
    attachments = state.attachments
    if unanswered and call.kind == ATTACH and code not in _CERTAIN and isinstance(row, WatchedAttachment):
        row = unanswered_attach.unanswered(state, call, row)
    doubt = row.doubt or code not in _CERTAIN
    row = replace(row, doubt=doubt, error=_words(call, code, message))
    first, longest = _BACKOFFS.get(code, _UNKNOWN)
    failures = call.failures + 1
    pause = min(longest, first * 2 ** min(failures - 1, 30)) * SECOND
    attachments.put_call(
        replace(
            call,
            state=QUEUED,
            failures=failures,
            not_before=max(1, state.log_time + pause),
            confirmed=call.confirmed and code in _CERTAIN,
            code=code,
            error=message[:_SHOWN],
        ),
        state.index,
    )
    settle(state, row)


def _words(call: Operation, code: str, message: str) -> str:
    verb = "attached to" if call.kind == ATTACH else "detached from"
    return f"can't be {verb} node {call.node_id} (try {call.attempt}, by node {call.executor}): {code}: {message}"[
        :_SHOWN
    ]


def follow_time(state: State) -> None:
    """Log time moved: end expired leases, and start due calls."""
    plugins: dict[str, None] = {}
    for call in state.attachments.queue.passed(state.log_time)[:DUE_AT_ONCE]:
        if call.state == ASSIGNED:
            row = state.attachments.get(call.attachment_key)
            if row is None:
                raise ValueError("an operation's attachment is there as long as the operation is")
            _fail(state, replace(call, failures=0), row, "UNKNOWN", "its node didn't say how it ended")
        else:
            state.attachments.put_call(replace(call, not_before=0), state.index)
        plugins[call.plugin_id] = None
    for plugin_id in plugins:
        assign(state, plugin_id)


def follow_node(state: State, node_id: str) -> None:
    """A node reported or its status changed: it may be able to make waiting calls."""
    node = state.node(node_id)
    if node is not None and state.attachments.host(node_id) is not None:
        for plugin_id in sorted(node.controller_plugins):
            for call in state.attachments.queue.barred(plugin_id):
                state.attachments.put_call(replace(call, not_before=0), state.index)
            assign(state, plugin_id)


def end_attempts(state: State, node_id: str, *, powered_off: bool = False) -> None:
    """The node is off: other nodes repeat its calls. The storage may still execute what it had asked for.
    `powered_off`: there is a proof, so its drivers have ended, and no attach of theirs is waited for."""
    for call in sorted(state.attachments.assigned_to(node_id), key=lambda call: call.id):
        row = state.attachments.get(call.attachment_key)
        if row is None:
            raise ValueError("an operation's attachment is there as long as the operation is")
        _fail(
            state,
            replace(call, failures=0),
            unanswered_attach.watched(state, call, row),
            "UNKNOWN",
            "its node was fenced",
            unanswered=not powered_off,
        )
        assign(state, call.plugin_id)
    if powered_off:
        unanswered_attach.driver_ended(state, node_id, state.log_time + CONFIRM_AFTER)


def cancel(state: State, call: Operation) -> None:
    """Treat a detach as done."""
    state.attachments.remove_call(call.id, state.index)
    state.attachments.remove(call.attachment_key, state.index)
    assign(state, call.plugin_id)
