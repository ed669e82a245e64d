"""The endpoints that export definitions, make a plan, and apply a plan."""

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import accumulate, islice, takewhile
from typing import Any
from urllib.parse import quote, unquote

import msgspec

from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.protocol.refusals import CHANGED
from volstore.registry.api.acl.policy_parser import READ_DEFINITIONS
from volstore.registry.api.common.paging import NEXT
from volstore.registry.api.common.resource import Watched
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.lifecycle import learning
from volstore.registry.api.lifecycle import registering as drivers
from volstore.registry.api.plans import secrets
from volstore.registry.api.plans.disks import SEES, key_of
from volstore.registry.api.plans.entries import BadFilter, Entry, EntryView, Planning
from volstore.registry.api.plans.kinds import KINDS, sees_all
from volstore.registry.api.plans.objects import Files, ObjectPlanner
from volstore.registry.api.plans.volume_definitions import exported
from volstore.registry.api.plans.volumes import VolumePlanner
from volstore.registry.api.volumes.endpoints import may_register
from volstore.registry.core.acl.callers import WRITE_VOLUME, Rights
from volstore.registry.core.commands import cost_of
from volstore.registry.core.lifecycle.commands import RegisterAndExpand
from volstore.registry.core.plans.commands import ApplyPlan, as_command
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.quota import REWRITTEN_BYTES
from volstore.registry.core.rules import Refusal, operations_in
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

_PAGE = 250
"""A page of definitions is made without a pause."""
_NAME = http.Text(longest=8192)


class _Definition:
    """Reads any object. Its kind checks it later, so that one faulty file doesn't hide the faults of the others."""

    def read(self, value: object) -> Definition | None:
        if value is not None and not isinstance(value, dict):
            raise http.expected("an object", value)
        return value

    def schema(self) -> dict[str, Any]:
        return {"type": ["object", "null"]}


class _Member(msgspec.Struct, frozen=True):
    kind: str = ""
    definition: Definition | None = None
    unchanged: tuple[str, ...] = ()


class _Objects:
    """Reads the body of a plan."""

    list_name, most, names = "Objects", http.MOST_MEMBERS, http.Names(("Objects",), http.REQUESTS)
    member: http.Schema[_Member] = http.Object(
        _Member,
        {
            "Kind": ("kind", _NAME),
            "Definition": ("definition", _Definition()),
            "Unchanged": ("unchanged", http.ListOf(_NAME)),
        },
    )
    _whole: http.Object[dict[str, Any]] = http.Object(
        dict, {"Objects": ("objects", http.ListOf(member))}, passed=http.REQUESTS
    )

    def read(self, value: object) -> tuple[_Member, ...]:
        if (found := self._whole.read(value).get("objects")) is None:
            raise http.SchemaError('expected {"Objects": [...]}')
        return tuple(found)

    def stored_values(self, member: _Member, text: bytes) -> int:
        return 0

    def too_large(self, error: http.SchemaError) -> _Member:
        raise error

    def schema(self) -> dict[str, Any]:
        return self._whole.schema()


_OBJECTS = _Objects()


def _stepwise(body: bytes) -> Generator[None, None, tuple[_Member, ...]]:
    """The body may be larger than one command, because only its changes go into the log."""
    return http.read_batch(body, _OBJECTS, cuts=[])


def _files(call: http.Call) -> Files:
    files: Files = {}
    for member in http.read_json(call.body, _OBJECTS) if call.batch is None else call.batch[0]:
        if member.kind not in plans.KINDS:
            raise http.InvalidBody(f'the Kind "{http.printable(member.kind)}" is none of {", ".join(plans.KINDS)}')
        files |= {(member.kind, name): None for name in member.unchanged}
        if member.definition is not None:
            name = plans.name_of(member.kind, member.definition)
            if not name or (member.kind == plans.VOLUME and not all(name.partition("/"))):
                needed = " and ".join(plans.NAMING.get(member.kind, ("Name",))[:2])
                raise http.InvalidBody(f"the Definition of a {member.kind} needs {needed}")
            if files.setdefault((member.kind, name), member.definition) is not member.definition:
                raise http.InvalidBody(f'the {member.kind} "{http.printable(name)}" is given twice')
    return files


class RegistryPlanView(View, kw_only=True):
    """A plan. `Entries` has the objects in the order of their changes, and lacks those that simply match. `Digest`
    names the plan. `Unchecked` says what the caller's rights didn't let the plan check. One request applies only the
    first `AtOnce` changes, and `Operations` has the IDs of the expansions that it has begun."""

    at_once: int
    digest: str
    entries: list[EntryView]
    operations: list[str] = msgspec.field(default_factory=list)
    unchecked: list[str]


@dataclass
class _Plan:
    view: RegistryPlanView
    command: ApplyPlan
    homes: dict[Key, str]


def _refuse_during_upgrade(state: State) -> None:
    """Answer as a server of 0.8 does, so that commands take their way for such servers. Exports wait too, because such
    a server would store the placeholder among an export's mount flags in place of the password."""
    if not state.has(levels.PLANS):
        raise ApiError(404, "exports and plans of the whole registry begin once all servers are upgraded")


async def _plan(call: http.Call, files: Files, *, to_apply: bool) -> _Plan:
    planning = Planning(call, to_apply=to_apply)
    _refuse_during_upgrade(planning.state)
    objects, volumes = ObjectPlanner(planning, files), VolumePlanner(planning, files)
    token = http.LENIENCE.set(None)  # A misspelt field in a file is an error, and not only a warning.
    try:
        await volumes.decide()
        await volumes.depart()
        await objects.before_volumes()
        early = len(objects.done)
        await volumes.store()
        await objects.after_volumes()
    except BadFilter as error:
        raise ApiError(400, f"failed to read filter expression: {error}") from None
    finally:
        http.LENIENCE.reset(token)
    homes = await _ask_drivers(planning, volumes.entries)
    entries = [*volumes.removals, *objects.done[:early], *volumes.entries, *objects.done[early:]]
    views = [
        it.view for it in entries if it.view.action != plans.NONE or it.view.error or it.view.warnings or it.view.kept
    ]
    digest = blake2b(digest_size=16)
    for view in (view for view in views if view.action != plans.NONE):
        await planning.pause()
        said = view.kind, view.name, view.action, view.from_, view.changes, view.hidden, view.version
        digest.update(msgspec.json.encode(said, order="deterministic"))
    part = await _first_part(planning, [entry for entry in entries if entry.step is not None])
    read = {subject: planning.read[subject] for entry in part for subject in entry.subjects}
    return _Plan(
        RegistryPlanView(at_once=len(part), digest=digest.hexdigest(), entries=views, unchecked=[*planning.unchecked]),
        ApplyPlan(tuple(entry.step for entry in part if entry.step is not None), read),
        homes,
    )


async def _first_part(planning: Planning, changes: Sequence[Entry]) -> Sequence[Entry]:
    """The changes that one command can take. No step depends on a later one, so they are a plan of their own."""
    sizes = []
    for step in filter(None, (entry.step for entry in changes[: plans.MOST_CHANGES])):
        await planning.pause()
        sizes.append(len(msgspec.msgpack.encode(step)) + cost_of(planning.state, as_command(step), REWRITTEN_BYTES))
    return changes[: max(1, sum(1 for _ in takewhile(REWRITTEN_BYTES.__ge__, accumulate(sizes))))]


def _register_of(steps: Sequence[object]) -> RegisterAndExpand:
    given = tuple(step.register.volumes[0] for step in steps if isinstance(step, SetVolume))
    return RegisterAndExpand(given, empty={key_of(volume): ("secrets",) for volume in given if not volume.secrets})


async def _ask_drivers(planning: Planning, entries: list[Entry]) -> dict[Key, str]:
    """Let the drivers check new disks and new capabilities, as a register does. Returns the hosts of local disks."""
    acl, homes = planning.rights.acl, dict[Key, str]()
    asked = {
        it.step.key: it for it in entries if isinstance(it.step, SetVolume) and acl.allows(WRITE_VOLUME, it.step.key[0])
    }
    command = _register_of([entry.step for entry in asked.values()]) if planning.state.attachments.used else None
    if command is not None and drivers.asks_plugins(planning.state, command):
        async for volume, verdict in drivers.verdicts(planning.call, command, homes):
            if isinstance(verdict, Refusal):
                asked[key_of(volume)].refuse(ApiError(*verdict))
            else:
                asked[key_of(volume)].view.warnings.append(verdict)
    return homes


def _ask(call: http.Call) -> http.Query:
    files = _files(call)

    async def reply(state: State) -> http.Reply:
        plan = await _plan(call, files, to_apply=call.query.flag("to_apply"))
        return http.Reply(json=http.Json(encode(plan.view)))

    return Watched(http.NOTHING, lambda state, index: True, reply)


async def _apply(call: http.Call) -> http.Reply:
    """The plan is made again here, so that a caller sends files and a digest, and never a step of its own making."""
    files = _files(call)
    await call.barrier()
    await http.prepare_rights(call.caller, lambda: call.service.registry.state, call.wait_for_slice)
    with call.in_slices():
        plan = await _plan(call, files, to_apply=True)
    view, refusal = plan.view, None
    if refused := next((entry for entry in view.entries if entry.error), None):
        refusal = ApiError(refused.status, f"{refused.kind} {refused.name}: {refused.error}", refused.reason)
    elif plan.command.steps and call.query.given("digest") and call.query.text("digest") != view.digest:
        refusal = ApiError(409, "somebody else has changed the registry since the plan was made", CHANGED)
    if refusal is not None or not plan.command.steps:
        done = http.Committed(plan.command, await http.settle(call, refusal))
        return done.reply(http.Json(encode(view)))
    growing = [step for step in plan.command.steps if isinstance(step, SetVolume) and not step.arrives]

    async def prepare(call: http.Call, command: ApplyPlan) -> ApplyPlan:
        if drivers.asks_plugins(call.service.registry.state, register := _register_of(growing)):
            call.remarks.extend([f"volume {id}: {text}" for id, text in await drivers.prepare_growth(call, register)])
        return command

    done = await http.commit(call, plan.command, prepare)
    try:
        await learning.note_homes(call, plan.homes)
    except ApiError as error:  # The plan has taken effect, and a later request asks the plugin again.
        call.remarks.append(f"the host of a disk wasn't noted: {error.text}")
    return done.reply(http.Json(encode(msgspec.structs.replace(view, operations=operations_in(done.outcome)))))


def _definitions(call: http.Call) -> http.Query:
    query = call.query
    kind, after, most = (
        query.text("kind") or plans.VOLUME,
        unquote(query.text("next_token")),
        min(query.per_page or _PAGE, _PAGE),
    )
    if kind not in plans.KINDS:
        raise ApiError(400, f'Invalid kind: "{http.printable(kind)}" is none of {", ".join(plans.KINDS)}')

    def page(state: State) -> list[Definition]:
        _refuse_during_upgrade(state)
        rights = call.caller.rights(state)
        if kind != plans.VOLUME:
            if not sees_all(rights):
                raise http.Denied(
                    403, f'Permission denied: this takes operator {{ capabilities = ["{READ_DEFINITIONS}"] }}'
                )
            rows = {KINDS[kind].name(row): row for row in KINDS[kind].rows(state)}
            return [KINDS[kind].define(rows[name]) for name in sorted(name for name in rows if name > after)[:most]]
        namespace = None if query.namespace == http.EVERY else query.namespace
        if not http.allows_somewhere(state, rights.acl, http.READ_VOLUME, query.namespace):
            raise http.Denied(403, "Permission denied: this takes csi-read-volume in the namespace")
        start = after.partition("/")
        volumes = state.volumes(VolumeQuery(namespace, id := query.text("id")), (start[0], start[2]) if after else None)
        volumes = (volume for volume in volumes if id in ("", volume.id))
        readable = (volume for volume in volumes if rights.acl.allows_one(http.READ_VOLUME, volume.namespace))
        return [exported(state, volume) for volume in islice(readable, most)]

    async def reply(state: State) -> http.Reply:
        found = list(map(secrets.hidden, page(state)))
        headers = {NEXT: quote(plans.name_of(kind, found[-1]))} if len(found) == most else {}
        return http.Reply(json=http.Json(encode(found)), headers=headers)

    return Watched(http.NOTHING, lambda state, index: True, reply)


def _reads_something(call: http.Call, state: State, rights: Rights) -> bool:
    acl = rights.acl
    return (
        sees_all(rights)
        or acl.allows_one(SEES, call.query.namespace)
        or http.allows_somewhere(state, acl, SEES, http.EVERY)
    )


_READER = f'csi-read-volume in a namespace, or operator {{ capabilities = ["{READ_DEFINITIONS}"] }}'
_SCOPE = (
    http.NAMESPACE,
    http.Parameter("kinds", "The kinds of objects in the scope, with commas between them; by default, volume."),
    http.Parameter("filter", "Only the volumes that pass this filter are in the scope."),
    http.Parameter("prune", "The definitions are the whole truth, and all else in the scope is removed.", http.BOOLEAN),
)

DEFINITIONS = http.Read(
    route="GET /v1/definitions",
    name="listDefinitions",
    need=_reads_something,
    denial=_READER,
    summary="The definitions of one kind of objects as files have them, without secrets, in pages of at most 250",
    answer=list[dict[str, Any]],
    parameters=(
        http.NAMESPACE,
        http.Parameter("kind", "The kind of objects; by default, volume."),
        http.Parameter("id", "Only the volumes with this ID."),
        http.PER_PAGE,
        http.NEXT_TOKEN,
        *http.READS,
    ),
    statuses=(400, 404),
    ask=_definitions,
    blocking=False,
)
PLAN = http.Read(
    route="PUT /v1/plan",
    name="planRegistry",
    need=_reads_something,
    denial=_READER,
    summary="Say what would make the registry match these definitions; nothing is changed",
    answer=RegistryPlanView,
    parameters=(
        *_SCOPE,
        http.Parameter("to_apply", "Refuse each change that the caller may not make itself.", http.BOOLEAN),
        *http.READS,
    ),
    statuses=(400, 404),
    body=_OBJECTS,
    stepwise=_stepwise,
    ask=_ask,
    compares_secrets=True,
    blocking=False,
)
APPLY = http.Write(
    route="PUT /v1/apply",
    name="applyPlan",
    before_body=may_register,
    denial="for volumes the rights of a register or a deregister, and for other objects a management token",
    summary="Make the registry match these definitions, by all changes of the plan or none",
    answer=RegistryPlanView,
    parameters=(*_SCOPE, http.Parameter("digest", "Apply nothing unless the plan still has this `Digest`.")),
    statuses=(404, 409),
    body=_OBJECTS,
    stepwise=_stepwise,
    reply=_apply,
)
