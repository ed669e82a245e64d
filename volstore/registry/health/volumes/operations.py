"""Finds the lifecycle's problems for the health report: leaks, stuck operations, and file systems that don't grow.

Operations retry in the background, often after their request has gone. Without this report, nobody would notice an
operation that never ends.
"""

from collections.abc import Iterable, Iterator

from volstore.common.text import command_line
from volstore.protocol.backup_jobs import SAVE
from volstore.protocol.phrases import stalled_seconds
from volstore.registry.core.lifecycle.actions import clean_ups
from volstore.registry.core.lifecycle.queue import placement
from volstore.registry.core.lifecycle.queue.kinds import job_kind, node_choice
from volstore.registry.core.lifecycle.rows import ASSIGNED, LEAKED, NEVER, SECOND, Disk, VolumeOperation, full_operation
from volstore.registry.core.nodes.executors import executors
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.backups.problems import BACKUP_FAILS
from volstore.registry.health.nodes import controller_rights
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare

STORAGE_LEAKED = declare("storage-leaked", PROBLEM, "A failed operation may have left a disk behind.", IN_TEXT)
OPERATION_FAILS = declare(
    "operation-fails",
    PROBLEM,
    "An operation makes no progress.",
    "Mend the cause, and the operation goes on by itself.",
)
FAILURES = 3
"""An operation is reported after this many failures in a row."""
PENDING = 10
"""If the driver answers ABORTED, the operation is reported only after this many failures, which take about a minute and
a half. ABORTED should mean "busy", but some drivers use it for every error that they don't classify."""
WAITED, RAN = 120 * SECOND, 3600 * SECOND
"""An operation is also reported if it has hung or found no controller for `WAITED`, or has had no result for `RAN`."""


def of_all(state: State) -> Iterator[Problem]:
    lifecycle = state.lifecycle
    yield from _of(state, (*lifecycle.leaked(), *lifecycle.unfinished()), lifecycle.failing_expansions())
    for row in state.kept.failing():
        text = f"the bin can't destroy the disk of volume {row.volume.id}, and tries again later: {row.error}"
        yield Problem(OPERATION_FAILS, text, "", row.volume.plugin_id, row.namespace, row.volume.id)


def of_one(state: State, volume: Volume) -> Iterator[Problem]:
    disk = state.lifecycle.disk_of(volume)
    return _of(state, state.lifecycle.about(volume.namespace, volume.id), [disk] if disk and disk.expand_error else [])


def _of(state: State, operations: Iterable[VolumeOperation], disks: Iterable[Disk]) -> Iterator[Problem]:
    for operation in operations:
        about = operation.plugin_id, operation.namespace, operation.volume_id
        if operation.state == LEAKED and not _is_listed(state, operation):
            dismiss = command_line("volume operation cancel", operation.id)
            remedy = f"look at it at the provider, remove it there if nobody needs it, then run {dismiss}"
            text = f"a failed operation may have left storage of volume {operation.volume_id} behind"
            yield Problem(STORAGE_LEAKED, f"{text}: {operation.error}; {remedy}", "", *about)
        elif not operation.ended and (why := _without_progress(state, operation)):
            what = f"{operation.kind} of volume {operation.volume_id}"
            text = f"operation {operation.id} ({what}) {why}"
            if operation.kind == SAVE:  # The text heads a notification, and nobody has seen this operation's ID before.
                text = f"the {what} {why.replace(f'{what}: ', '', 1)} (operation {operation.id})"
            # A backup gives up after some minutes. Its problem must not seem to end and to begin again at that moment.
            stage_of = BACKUP_FAILS if operation.kind == SAVE else ""
            yield Problem(OPERATION_FAILS, text, operation.executor, *about, stage_of=stage_of)
    for disk in disks:
        text = f"the disk of volume {disk.volume_id} has grown, but its file system hasn't: {disk.expand_error}"
        yield Problem(OPERATION_FAILS, text, "", disk.plugin_id, disk.namespace, disk.volume_id)


def _is_listed(state: State, leak: VolumeOperation) -> bool:
    """Whether somebody has registered the leaked disk since, so that it is no longer lost."""
    return bool(leak.external_id) and not leak.of_snapshot and clean_ups.is_listed(state, leak, leak.external_id)


def _without_progress(state: State, operation: VolumeOperation) -> str:
    """Say why the operation seems to be stuck. The result is empty if it doesn't."""
    if why := controller_rights.of_operation(state, operation):
        return f"waits: {why}"
    if operation.failures >= (PENDING if operation.code == "ABORTED" else FAILURES):
        return f"failed {operation.failures} times: {operation.error}"
    if stalled_seconds(operation.error) * SECOND >= WAITED:  # Three such attempts would take half an hour.
        return f"has hung, and is tried again: {operation.error}"
    waited = state.log_time - (full_operation(operation).progress_at or state.log_time)
    is_watched = not (operation.is_job and job_kind(operation).may_take_long)
    if is_watched and waited >= RAN and (operation.state == ASSIGNED or operation.snapshot_id) and operation.attempt:
        return f"has had no result for {waited // (60 * SECOND)} minutes"
    has_lost_home = bool(operation.home) and state.node(operation.home) is None
    if operation.state == ASSIGNED or operation.not_before == NEVER or not (has_lost_home or waited >= WAITED):
        return ""
    cancel = command_line("volume operation cancel", operation.id)
    if operation.is_job:
        node = node_choice(operation)
        is_fine = job_kind(operation).waits_for(state, operation) or node.choose(state, operation)
        return "" if is_fine else f"waits for {node.words}; to give it up, run {cancel}"
    if placement.choose(state, operation, executors(state, operation.plugin_id, *placement.abilities(operation))):
        return ""
    return (
        f"finds no controller of plugin {operation.plugin_id} that can know its disk: bring one back, or run {cancel}"
    )
