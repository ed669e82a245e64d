"""The endpoints of nodes with an agent: its work, its reports, fences."""

from __future__ import annotations

import asyncio
from collections.abc import Generator

from msgspec.structs import replace

from volstore.core.acl.callers import Rights
from volstore.core.attach.commands import (
    CancelOperation,
    ConfirmHosts,
    FenceHostV2,
    FinishAttempt,
    ReportHost,
    TargetState,
    VolumeState,
)
from volstore.core.attach.reports import TARGET_STATES, says_nothing_new
from volstore.core.attach.rows import UnexpectedMount
from volstore.core.commands import Command
from volstore.core.errors import ApiError
from volstore.core.log_format import Outcome
from volstore.core.state import State
from volstore.http.endpoints.node_agent_reads import ReadHost, ReadWork
from volstore.http.endpoints.node_agent_views import (
    Body,
    FenceBody,
    HostReportBody,
    HostStatusView,
    OutcomeBody,
    ReportedView,
    WorkView,
)
from volstore.http.endpoints.views import encode
from volstore.http.endpoints.volumes import no_body
from volstore.http.json.parameters import BLOCKING
from volstore.http.json.reader import BODY_WEIGHT, at_once
from volstore.http.json.replies import Json
from volstore.http.json.shape import printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import Question, Read, Write
from volstore.http.server.rights import Need

MOST_VOLUMES = 10_000
"""The most attachments in one report, and the most unexpected mounts."""
LONGEST = 4096
"""The most bytes of an ID, path or error in a report. Longer errors are cut."""
PUBLISH_CONTEXT_BYTES = 16 * 1024
"""Keys and values of an attach's publish_context together; CSI allows 4 KiB."""

_MISSING = "missing node ID"

_REPORT, _OUTCOME, _FENCE = Body(HostReportBody), Body(OutcomeBody), Body(FenceBody)


def _work(call: Call) -> Question:
    now = asyncio.get_running_loop().time
    return ReadWork(call.path_id(_MISSING), now(), now, call.service.registry.log_now, call.audited)


def _host(call: Call) -> Question:
    return ReadHost(call.path_id(_MISSING), call.caller)


def _report(call: Call) -> Command:
    report: ReportHost = at_once(_read_report(call.body)) if call.batch is None else call.batch[0]
    return replace(report, node_id=call.path_id(_MISSING))


def _read_report(text: bytes) -> Generator[None, None, ReportHost]:
    """The report without its node. Raises ApiError."""
    body = yield from _REPORT.in_steps(text, BODY_WEIGHT)
    if len(body.attachments) > MOST_VOLUMES or len(body.unexpected) > MOST_VOLUMES:
        raise ApiError(400, f"validation: at most {MOST_VOLUMES} attachments and unexpected mounts are taken")
    volumes, unexpected = [], []
    for one in body.attachments:
        targets = []
        for target in one.targets:
            if target.state not in TARGET_STATES:
                raise ApiError(
                    400,
                    f'validation: unknown target state "{printable(target.state, 64)}", one of: '
                    f"{', '.join(TARGET_STATES)}",
                )
            targets.append(TargetState(_id(target.allocation_id), target.state, target.error[:LONGEST]))
            yield
        volumes.append(
            VolumeState(_id(one.plugin_id), _id(one.external_id), one.staged, tuple(targets), one.error[:LONGEST])
        )
        yield
    for mount in body.unexpected:
        unexpected.append(
            UnexpectedMount(*map(_id, (mount.path, mount.plugin_id, mount.external_id, mount.allocation_id)))
        )
        yield
    return ReportHost("", _id(body.boot_id), body.work_index, tuple(volumes), tuple(unexpected))


def _id(text: str) -> str:
    if len(text.encode(errors="surrogatepass")) > LONGEST:
        raise ApiError(400, f"validation: an ID or path has more than {LONGEST} bytes")
    return text


def _unchanged(state: State, command: Command) -> bool:
    return isinstance(command, ReportHost) and says_nothing_new(state, command)


def _reported(call: Call, command: Command, outcome: Outcome) -> Json:
    return Json(encode(ReportedView(index=outcome.index)))


def _outcome(call: Call) -> Command:
    body = _OUTCOME.of(call.body)
    context = body.result.get("publish_context") or {}
    if not isinstance(context, dict) or not all(isinstance(value, str) for value in context.values()):
        raise ApiError(400, "validation: Result.publish_context: expected an object of strings")
    if sum(len(key) + len(value) for key, value in context.items()) > PUBLISH_CONTEXT_BYTES:
        raise ApiError(400, f"validation: Result.publish_context has more than {PUBLISH_CONTEXT_BYTES} bytes")
    return FinishAttempt(
        call.path_id("missing operation ID"),
        body.attempt,
        body.code[:64],
        body.message[:LONGEST],
        context,
        body.unanswered,
    )


def _fence(call: Call) -> Command:
    body = _FENCE.of(call.body or b"{}")
    return FenceHostV2(call.path_id(_MISSING), True, body.reason, body.force)


def _unfence(call: Call) -> Command:
    return FenceHostV2(call.path_id(_MISSING), False)


def _cancel(call: Call) -> Command:
    return CancelOperation(call.path_id("missing operation ID"))


def _own(call: Call, state: State, rights: Rights) -> bool:
    """Only for the node itself, as the answer contains secrets."""
    node = state.node(call.ids[0])
    return node is not None and bool(node.secret_hash) and node.secret_hash == rights.node_secret_hash


def _some_node(call: Call, state: State, rights: Rights) -> bool:
    return bool(rights.node_secret_hash)


WORK = Read(
    name="readNodeWork",
    need=_own,
    summary="The work of a node's agent; a blocking query, for that node alone",
    answer=WorkView,
    parameters=BLOCKING,
    statuses=(404,),
    ask=_work,
    gives_leases=True,
)
STATUS = Read(
    name="readNodeVolumes",
    need=Need(area=("node", "read")),
    summary="The volumes of a node whose agent manages them",
    answer=HostStatusView,
    parameters=BLOCKING,
    statuses=(404,),
    ask=_host,
)
REPORT = Write(
    name="reportAttachments",
    before_body=_some_node,
    stepwise=_read_report,
    summary="Report all volumes of a node",
    answer=ReportedView,
    statuses=(404,),
    body=_REPORT,
    command=_report,
    unchanged=_unchanged,
    render=_reported,
)
OUTCOME = Write(
    name="reportOutcome",
    before_body=_some_node,
    summary="Report the result of an operation's attempt",
    answer=ReportedView,
    body=_OUTCOME,
    command=_outcome,
    render=_reported,
)
FENCE = Write(
    name="fenceNode",
    summary="Declare that a node's host is off",
    statuses=(404,),
    body=_FENCE,
    command=_fence,
    render=no_body,
)
UNFENCE = Write(
    name="unfenceNode", summary="Let a node have volumes again", statuses=(404,), command=_unfence, render=no_body
)
CANCEL = Write(
    name="cancelOperation",
    summary="Treat a detach that doesn't succeed as done",
    statuses=(404,),
    command=_cancel,
    render=no_body,
)
CONFIRM = Write(
    name="confirmHosts",
    summary="Declare after a recovery or restore that each host with an agent is off or known",
    command=lambda call: ConfirmHosts(),
    render=no_body,
)
