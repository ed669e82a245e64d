"""Unanswered attaches: the driver may still execute them, and until then no other node can have the volume.

A detach in the meantime proves nothing: a driver that hangs in an attach finds nothing to detach, and attaches the
volume afterwards. So the confirming detach waits until the attach is no longer expected.
"""

from __future__ import annotations

from msgspec.structs import asdict, replace

from volstore.core.attachments.rows import ATTACH, QUEUED, Attachment, Operation, WatchedAttachment
from volstore.core.state import State

LATE = 600 * 10**9
"""Log time after which an unanswered attach is no longer expected."""
COMING = (
    "a controller didn't answer an attach and may still make it, so other nodes can have the volume ten minutes after "
    "that; if you know that it won't: volstore node cancel {}"
)


def watched(state: State, call: Operation, row: Attachment) -> WatchedAttachment:
    """The row with the fields for unanswered attaches. A doubt from an earlier level may be one."""
    if isinstance(row, WatchedAttachment):
        return row
    by = call.executors[0] if call.kind == ATTACH and len(set(call.executors)) == 1 else ""
    until = state.counted_from + LATE if row.doubt else 0
    return WatchedAttachment(**asdict(row), attach_until=until, attach_by=by if until else "")


def unanswered(state: State, call: Operation, row: WatchedAttachment) -> WatchedAttachment:
    """The last attempt may still attach the volume."""
    alone = row.attach_by == call.executor or row.attach_until <= state.log_time
    return replace(row, attach_until=state.counted_from + LATE, attach_by=call.executor if alone else "")


def answered(call: Operation, row: WatchedAttachment, attempt: int) -> WatchedAttachment:
    """An attempt attached the volume. A driver executes calls for one volume in turn, so its earlier ones have ended.
    Calls of another node's driver may still run."""
    place = len(call.executors) - 1 - (call.attempt - attempt)
    by = call.executors[place] if place >= 0 else ""
    return replace(row, attach_until=0, attach_by="") if by and by == row.attach_by else row


def driver_ended(state: State, node_id: str, confirm_at: int) -> None:
    """A node's own driver can't attach its disks any more. A detach that waited for it is confirmed at `confirm_at`."""
    for row in state.attachments.on_node(node_id):
        if isinstance(row, WatchedAttachment) and row.attach_by == node_id:
            state.attachments.put(replace(row, attach_until=0, attach_by=""), state.index)
            call = state.attachments.call(row.operation_id)
            if call is not None and call.state == QUEUED and call.confirmed and call.not_before > confirm_at:
                state.attachments.put_call(replace(call, not_before=confirm_at), state.index)


def comes_back(state: State, row: Attachment) -> bool:
    """Whether the node may claim the volume again while it is being detached there. It may if the detach only waits for
    unanswered calls."""
    call = state.attachments.call(row.operation_id)
    waits = call is not None and call.state == QUEUED and call.confirmed
    return waits and isinstance(row, WatchedAttachment) and not row.fenced
