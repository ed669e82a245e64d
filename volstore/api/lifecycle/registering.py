"""What a register does if a node agent runs the plugin's controller: it asks the driver first, and expands. A delete
asks in the same way where a registered disk is."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct
from msgspec.structs import astuple, replace

from volstore.api.common.views import encode
from volstore.api.lifecycle.asking import ask
from volstore.api.lifecycle.operations import Waiting
from volstore.api.lifecycle.work import capabilities_of
from volstore.api.volumes.facts import FactsByVolume, with_facts
from volstore.api.volumes.watch import work_of
from volstore.core.attachments.rows import AttachmentKey
from volstore.core.lifecycle import deleting, expanding, placement, texts
from volstore.core.lifecycle.requests import MOST, DeleteVolume, RegisterAndExpand, merge_refusal, operations_in
from volstore.core.lifecycle.rows import DONE, EXPAND, VALIDATE, Question
from volstore.core.nodes import executors as able
from volstore.core.rules import quoted
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.core.volumes.commands import RegisterVolumesV4, rewriting_refusal
from volstore.core.volumes.rows import REDACTED, Volume
from volstore.http.server.call import Call
from volstore.http.server.commit import commit, unless

Warnings = list[tuple[str, str]]
"""Each with its volume's ID."""

_LEVEL = 9
_VALIDATE_SECONDS = 10.0
_NODE_SECONDS = 30.0
"""How long a request waits for a node to grow a file system."""
_PLACES = 8
"""The most topologies in which an unknown disk is looked for."""


def asks_plugins(state: State, command: RegisterVolumesV4) -> bool:
    if not state.attachments.used or state.level < _LEVEL:
        return False
    return any(placement.is_served(state, plugin_id) for plugin_id in {one.plugin_id for one in command.volumes})


def unchecked(command: RegisterVolumesV4) -> Warnings:
    """The warning for a batch that is too large for `register`."""
    return [(command.volumes[0].id, f"plugins check and expand at most {MOST} volumes of a request, so none of these")]


async def register(call: Call, whole: RegisterVolumesV4, facts: FactsByVolume) -> tuple[int, Warnings]:
    """Returns an index at which all of it is done. Raises ApiError."""
    waiting, registry = Waiting(call), call.service.registry
    warnings: Warnings = []

    async def prepare(call: Call, command: RegisterAndExpand) -> RegisterAndExpand:
        await unless(lambda state, it: rewriting_refusal(state, it) or merge_refusal(state, command))(call, command)
        warnings.extend(await validate(call, command))
        return command

    done = await commit(call, RegisterAndExpand(*astuple(whole)), with_facts(prepare, facts))
    ids = []
    for one in filter(None, map(registry.state.lifecycle.operations.get, operations_in(done.outcome))):
        if one.ended or able.executors(registry.state, one.plugin_id, able.EXPAND):
            ids.append(one.id)
        else:
            warnings.append((one.volume_id, f"operation {one.id} expands it as soon as a controller is up"))
    try:
        await waiting.succeeded(ids)
    except ApiError as error:
        error.text = f"unable to update volume: {error.text}"
        raise
    warnings += await until_grown(call, waiting, ids)
    return registry.state.index if ids else done.index, warnings


async def until_grown(call: Call, waiting: Waiting, ids: Sequence[str]) -> Warnings:
    """Wait a while for the nodes that have expanded disks mounted."""
    registry, warnings = call.service.registry, []
    for one in () if waiting.detached else list(map(registry.state.lifecycle.operations.get, ids)):
        if one is None or (one.kind, one.state) != (EXPAND, DONE):
            continue
        for row in registry.state.attachments.of_volume(one.plugin_id, one.external_id):
            if not any(claim.reported for claim in row.claims):
                continue
            in_time = await waiting.until(work_of(row.node_id), _Grown(row.key), _NODE_SECONDS)
            disk = registry.state.lifecycle.disks.get(row.key[:2])
            if disk is not None and (disk.expand_error or not in_time):
                why = disk.expand_error or f"node {row.node_id} is still at it"
                warnings.append((one.volume_id, f"its disk has grown, but its file system hasn't yet: {why}"))
                break
    return warnings


class _Grown(Struct, frozen=True):
    """Whether an attachment's node has grown the file system, or has said why it can't."""

    key: AttachmentKey

    def __call__(self, state: State) -> bool:
        row, disk = state.attachments.get(self.key), state.lifecycle.disks.get(self.key[:2])
        return row is None or disk is None or not expanding.owed_by(disk, row) or bool(disk.expand_error)


class _Validated(Struct):
    confirmed: dict[str, object] | None = None
    message: str = ""


async def validate(call: Call, command: RegisterVolumesV4) -> Warnings:
    """Raises ApiError if a driver says no. A controller may know only its own host's disks, so one in each topology is
    asked. Whatever leaves the question open is a warning."""
    state, warnings = call.service.registry.state, []
    asked: list[tuple[Volume, int, bool]] = []
    questions: list[Question] = []
    for given in command.volumes:
        if not placement.is_served(state, given.plugin_id):
            continue
        volume = _as_registered(state, given, keep_secrets=command.keep_secrets)
        nodes, is_all = _to_ask(state, volume)
        if not nodes:
            warnings.append((given.id, f"it isn't checked: {able.why_no_executor(state, volume.plugin_id)}"))
            continue
        asked.append((volume, len(nodes), is_all))
        questions += [_question(volume, node_id) for node_id in nodes]
    answers = await ask(call, questions, _VALIDATE_SECONDS) if questions else []
    for volume, count, is_all in asked:
        if text := _judged(volume, answers[:count], is_all=is_all):
            warnings.append((volume.id, f"it isn't checked: {text}"))
        del answers[:count]
    return warnings


def _to_ask(state: State, volume: Volume) -> tuple[list[str], bool]:
    """A node in each topology that may have the disk, and whether no other controller may know it."""
    executors = able.executors(state, volume.plugin_id, able.VALIDATE)
    fitting = placement.fitting(executors, volume.topologies) or executors
    places = list({tuple(sorted(one.topology.items())): one for one in reversed(fitting)}.values())
    plugin = state.plugin(volume.plugin_id)
    is_all = len(places) <= _PLACES and plugin is not None and plugin.controllers_expected == len(executors)
    return [one.node_id for one in places[:_PLACES]], is_all or not any(one.topology for one in places)


async def located(call: Call, command: DeleteVolume) -> DeleteVolume:
    """With the home of a registered disk without a topology. A driver that keeps disks on their host would say anywhere
    else that it has deleted it. Raises ApiError if the disk may be where nobody can be asked."""
    if call.service.registry.state.volume(command.namespace, command.id) is None:
        await call.barrier()
    state = call.service.registry.state
    volume = state.volume(command.namespace, command.id)
    if volume is None or volume.topologies or not volume.external_id or deleting.in_use(state, volume):
        return command
    disk, (nodes, is_all) = state.lifecycle.disk_of(volume), _to_ask(state, volume)
    is_begun = state.lifecycle.barring(volume.plugin_id, volume.external_id, state.log_time) is not None
    if (disk is not None and disk.csi_name) or is_begun or (is_all and len(nodes) < 2):
        return command
    volume = replace(volume, secrets=volume.secrets | command.secrets)
    answers = await ask(call, [_question(volume, node_id) for node_id in nodes], _VALIDATE_SECONDS)
    codes = [one.code if one is not None else "" for one in answers]
    if "OK" in codes:
        is_everywhere = is_all and set(codes) == {"OK"}
        return command if is_everywhere else replace(command, home=nodes[codes.index("OK")])
    if "NOT_FOUND" in codes and not (is_all and set(codes) == {"NOT_FOUND"}):
        text = f"volume {volume.id} may lie at a controller of plugin {volume.plugin_id} that can't be asked"
        raise ApiError(409, f"controller delete volume: {text}: repeat this later, or deregister the volume")
    return command


def _as_registered(state: State, given: Volume, *, keep_secrets: bool) -> Volume:
    """The given volume, with what it keeps of an existing one."""
    old = state.volume(given.namespace, given.id) or given
    is_redacted = given.mount_options is not None and given.mount_options.mount_flags == (REDACTED,)
    required = given.requested_topologies.required if given.requested_topologies is not None else ()
    return replace(
        given,
        external_id=given.external_id or old.external_id or given.id,
        context=given.context or old.context,
        parameters=given.parameters or old.parameters,
        secrets=given.secrets or (old.secrets if keep_secrets else {}),
        mount_options=old.mount_options if is_redacted else given.mount_options,
        topologies=old.topologies or required,
    )


def _question(volume: Volume, node_id: str) -> Question:
    args = {
        "volume_id": volume.external_id,
        "volume_context": volume.context,
        "volume_capabilities": capabilities_of(volume),
        "parameters": volume.parameters,
    }
    return Question(
        call=VALIDATE, plugin_id=volume.plugin_id, node_id=node_id, args=encode(args), secrets=volume.secrets
    )


def _judged(volume: Volume, answers: Sequence[Question | None], *, is_all: bool) -> str:
    """Why the question is open; "" if the driver has no objection. Raises ApiError if it has one. `is_all`: every
    controller that may know the disk was asked."""
    known = [one for one in answers if one is None or one.code != "NOT_FOUND"]
    one = next((one for one in known if one is not None and one.code == "OK"), (known or answers)[0])
    if one is None:
        return f"plugin {volume.plugin_id} didn't answer in time"
    if one.code != "OK":
        refusal = texts.of_driver(VALIDATE, one.code, one.message, disk=volume.external_id)
        if one.code == "INVALID_ARGUMENT" or (one.code == "NOT_FOUND" and is_all):
            raise ApiError(*refusal)
        return refusal.text.removeprefix("validation: ")
    try:
        read = msgspec.json.decode(one.answer, type=_Validated)
    except msgspec.DecodeError as error:
        return f"plugin {volume.plugin_id} answered with what CSI doesn't allow: {error}"
    if read.confirmed is None and read.message:
        raise ApiError(400, f"validation: controller validate volume: volume validation failed: {quoted(read.message)}")
    return ""
