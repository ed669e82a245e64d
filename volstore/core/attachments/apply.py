"""Appliers of the commands about volumes on hosts."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from volstore.core.attachments import fences, operations, reports
from volstore.core.attachments.commands import (
    CancelOperation,
    CloseAttempt,
    ConfirmHosts,
    DrainNode,
    EndAttempt,
    FenceHost,
    FenceHostV2,
    FenceNode,
    FinishAttempt,
    NoteRecovery,
    NoteRecoveryV2,
    ReportAttachments,
    ReportHost,
    ReportOutcome,
    SettleAttempt,
)
from volstore.core.attachments.rows import Host
from volstore.core.backups import recovery, unlisted
from volstore.core.rules import Refusal
from volstore.core.state import State


def manage(state: State, node_id: str) -> None:
    """Mark the node as one whose agent manages its volumes, from now on."""
    if state.attachments.host(node_id) is None:
        state.attachments.put_host(Host(id=node_id, work_index=state.index))
    operations.follow_node(state, node_id)


def departure_refusal(state: State, node_id: str) -> Refusal | None:
    """The refusal of a node's removal while it has volumes: they would count as free."""
    rows = state.attachments.on_node(node_id)
    if rows:
        return Refusal(
            409,
            f"node {node_id} has volumes ({', '.join(row.external_id for row in rows[:3])}): let its agent unmount "
            f"them, or, if that host is off for good: volstore node fence {node_id}",
        )
    if state.attachments.assigned_to(node_id):
        return Refusal(409, f"node {node_id} is making a controller's call: repeat once that has ended")
    return None


def _fence(state: State, command: FenceHostV2) -> Refusal | None:
    refusal = unlisted.fence(state, command)
    if refusal is None and command.on:
        operations.end_attempts(state, command.node_id)
    return refusal


APPLIERS: dict[type, Callable[[State, Any], Refusal | None]] = {
    ReportAttachments: reports.take_report,
    ReportOutcome: operations.take_outcome,
    SettleAttempt: operations.take_outcome,
    EndAttempt: operations.take_outcome,
    CloseAttempt: operations.take_outcome,
    FinishAttempt: operations.take_outcome,
    ReportHost: unlisted.take_report,
    FenceNode: fences.fence,
    FenceHost: unlisted.fence,
    FenceHostV2: _fence,
    DrainNode: fences.drain,
    CancelOperation: fences.cancel,
    NoteRecovery: recovery.note_recovery,
    NoteRecoveryV2: recovery.note_recovery,
    ConfirmHosts: recovery.confirm,
}
"""PutManagedNode isn't here: it extends PutNode."""
