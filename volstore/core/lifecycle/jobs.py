"""Begins jobs. A job is an operation on a volume that a node agent runs itself, without a plugin's controller.

A job has the lease, the retries and the cancel of any operation. The kinds of jobs are declared at the end of this
file, and volstore/node/lifecycle/jobs.py has what each does on its node. CONTRIBUTING.md has the recipe for a new kind.
"""

from __future__ import annotations

from msgspec import field
from msgspec.structs import replace

from volstore.core.commands import DECLARATIONS, Command, Declaration, in_namespace
from volstore.core.history.changes import REQUEST
from volstore.core.lifecycle import guards, operations
from volstore.core.lifecycle.commands import RenewLease
from volstore.core.lifecycle.kinds import KINDS, JobKind, NodeChoice
from volstore.core.lifecycle.lives import may_change_disk
from volstore.core.lifecycle.rows import JobOperation, VolumeOperation
from volstore.core.quota import namespace_full
from volstore.core.rules import Refusal, Result, operations_begun, quoted, short
from volstore.core.state import State


class BeginJob(Command, frozen=True, tag="begin-job"):
    """Begin a job on a volume, or join the same job if it is unfinished. The node gets `parameters`."""

    kind: str
    namespace: str
    id: str
    parameters: dict[str, str] = field(default_factory=dict)


def _begin(state: State, command: BeginJob) -> Refusal | Result | None:
    kind, volume = KINDS.get(command.kind), state.volume(command.namespace, command.id)
    if not isinstance(kind, JobKind) or kind.has_own_command:
        return Refusal(400, f"validation: there is no kind of job named {quoted(command.kind)}")
    if volume is None:
        return Refusal(404, f"volume not found: {short(command.id)}")
    for other in state.lifecycle.unfinished_of(volume.namespace, volume.id):
        is_same = (other.kind, other.external_id, other.parameters) == (
            kind.name,
            volume.external_id,
            command.parameters,
        )
        if is_same and not other.cancelled:
            return operations_begun([other.id])
    if refusal := guards.use_refusal(state, volume) or operations.crowd_refusal(state, volume.namespace):
        return refusal
    job = JobOperation(
        kind=kind.name,
        call=kind.name,
        plugin_id=volume.plugin_id,
        namespace=volume.namespace,
        volume_id=volume.id,
        external_id=volume.external_id,
        parameters=command.parameters,
    )
    if not kind.runs_on.choose(state, job):
        return Refusal(409, f"the {kind.name} of volume {volume.id} needs {kind.runs_on.words}, and there is none")
    id = operations.begin(state, job)
    operations.assign_jobs(state)
    return operations_begun([id])


def _level(command: BeginJob) -> int:
    kind = KINDS.get(command.kind)
    return kind.level if isinstance(kind, JobKind) else 11


def _quota(state: State, command: BeginJob, most_bytes: int) -> Refusal | None:
    is_full = state.lifecycle.waiting_sizes.of(command.namespace) >= most_bytes
    return namespace_full(command.namespace, "operations", most_bytes) if is_full else None


Declaration(
    BeginJob,
    apply=_begin,
    level=_level,
    may=lambda state, rights, command: may_change_disk(state, rights, command.namespace, command.id),
    cause=REQUEST,
    quota=_quota,
    names=lambda command: [in_namespace(command.namespace, command.id)],
)


class ReportProgress(Command, frozen=True, tag="report-progress"):
    """A node renews the lease of a job's attempt, and says how far the attempt has come."""

    id: str
    attempt: int
    done_bytes: int
    total_bytes: int


def percent(job: JobOperation) -> int:
    return min(100, 100 * job.done_bytes // job.total_bytes) if job.total_bytes else 0


def _progress(state: State, command: ReportProgress) -> Refusal | None:
    if refusal := operations.renew(state, command.id, command.attempt):
        return refusal
    old = state.lifecycle.operations.rows[command.id]
    if isinstance(old, JobOperation):
        new = replace(old, done_bytes=command.done_bytes, total_bytes=command.total_bytes)
        # A job that runs for hours must not flood the event stream, so only a new percentage is news.
        if (percent(new), bool(new.total_bytes)) == (percent(old), bool(old.total_bytes)):
            state.lifecycle.store_quietly(new)
        else:
            state.lifecycle.store(replace(new, modify_index=state.index, modify_time=state.stamp))
    return None


Declaration(
    ReportProgress,
    apply=_progress,
    level=11,
    may=lambda state, rights, command: DECLARATIONS[RenewLease].may(
        state, rights, RenewLease(command.id, command.attempt)
    ),
    cause=REQUEST,
    names=lambda command: [command.id],
)


def _where_mounted(state: State, job: VolumeOperation) -> str:
    """The first node, by ID, that is ready and has reported a mount of the job's disk that isn't being removed."""
    nodes = []
    for attachment in state.attachments.of_volume(job.plugin_id, job.external_id):
        node = state.node(attachment.node_id)
        is_mounted = any(claim.target_state == "published" and not claim.released for claim in attachment.claims)
        if is_mounted and not attachment.fenced and node is not None and node.status == "ready":
            nodes.append(node.id)
    return min(nodes, default="")


WHERE_MOUNTED = NodeChoice(_where_mounted, "a node that has mounted the volume")

# The kinds of jobs.
