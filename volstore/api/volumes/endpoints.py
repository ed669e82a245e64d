"""The endpoints that list, read, register and deregister volumes, and the one that parses a volume's file."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace as replaced
from functools import partial
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import astuple, replace

from volstore.api.common.large_views import AT_ONCE_BYTES, large_reply
from volstore.api.common.paging import COPIED, NEXT, wanted
from volstore.api.common.schemas import AS_OF, FORCE, NODE_ID, PLUGIN_ID, TYPE
from volstore.api.common.views import View, encode
from volstore.api.history import ReadPast, not_found, past_moment
from volstore.api.host_volumes.endpoints import list_host_volumes
from volstore.api.lifecycle import registering
from volstore.api.volume_backups.yielding import make_way
from volstore.api.volumes import body as volume_body
from volstore.api.volumes import cas, views
from volstore.api.volumes.body import REGISTER, Single, WithMore, read_volumes
from volstore.api.volumes.facts import FactsByVolume, with_facts
from volstore.api.volumes.lists import VOLUME, ChangesView, Page, VolumeLists
from volstore.api.volumes.other_disks import TellingOfOtherDisks
from volstore.api.volumes.watch import VolumeTopic
from volstore.core.acl.callers import MOUNT, WRITE_VOLUME, Rights, sees_allocation
from volstore.core.attachments.claiming import listed_refusal
from volstore.core.facts.commands import RegisterWithFacts, facts_refusal
from volstore.core.lifecycle.commands import MOST
from volstore.core.rules import Refusal, quoted
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.core.volumes.commands import DeregisterVolume, RegisterVolumes, rewriting_refusal
from volstore.core.volumes.merging import STRICT_REGISTER, check_merge
from volstore.core.volumes.queries import VolumeQuery
from volstore.core.volumes.rows import Key, Volume
from volstore.core.volumes.validation import merge_form_refusal
from volstore.core.wording import with_cure
from volstore.formats.hcl import volume_file
from volstore.http import toolkit as http
from volstore.protocol.volume_facts import FAILOVER

_EMPTY_LIST = b"[]"
MISSING_ID = "missing volume ID"


class ListVolumes(Struct, frozen=True):
    lists: VolumeLists
    page: Page
    caller: http.HttpCaller

    def topic(self, state: State) -> tuple[http.Topic, str]:
        return self.page.query, ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.volumes_moved_since(self.page.query, index)

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        page = self.page
        if page.since and self.caller.rights_moved_since(state, page.since):
            raise ApiError(410, f"your rights may have changed after index {page.since}: read the whole list again")
        if page.query.namespace is None or page.filter:
            acl = self.caller.rights(state).acl
            if page.query.namespace is None:
                page = replace(page, visible=http.visible_namespaces(state, acl, http.LIST_VOLUMES))
            if page.filter:
                page = replace(page, readable=http.visible_namespaces(state, acl, http.READ_VOLUME))
        listed = await self.lists.page(state, page)
        headers = {NEXT: listed.next_token} if listed.next_token else {}
        return http.Reply(json=listed.json, headers=headers)


class ReadVolume(Struct, frozen=True):
    namespace: str
    id: str
    call: http.Call

    def topic(self, state: State) -> tuple[http.Topic, str]:
        volume = state.volume(self.namespace, self.id)
        return VolumeTopic(self.namespace, self.id), "" if volume is None else volume.plugin_id

    def moved_since(self, state: State, index: int) -> bool:
        key = self.namespace, self.id
        return state.volume_moved_since(*key, index) or state.attachments.moved_since(*key, index)

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        volume = state.volume(self.namespace, self.id)
        if volume is None:
            raise http.NotFound(not_found(state, self.namespace, self.id))
        rights = self.call.caller.rights(state)
        json = self.call.service.caches.of(views.VolumeRenderer).view(state, volume, rights)
        if json is None:
            begin = partial(views.crowded_view, state, volume, partial(sees_allocation, state, rights))
            return await large_reply(self.call, state, VolumeTopic(self.namespace, self.id), begin, self.moved_since)
        return http.Reply(
            json=http.Json(views.with_attachments(state, volume, json) if state.attachments.rows.rows else json)
        )


def _list(call: http.Call) -> http.Query | http.Reply:
    query = call.query
    namespace, kind = query.namespace, query.text("type")
    since = _since(call) if query.flag("changes") else 0
    if kind == "host":
        return list_host_volumes(call)
    if kind not in ("", "csi"):
        call.remarks.append(f'there are no volumes of type "{http.printable(kind, 64)}": the types are csi and host')
    if query.given("node_pool"):
        raise ApiError(400, "validation: node_pool is of host volumes: ask with type=host")
    want = wanted(query, VOLUME)
    if kind != "csi":
        return http.Reply(json=http.Json(_EMPTY_LIST))
    filters = VolumeQuery(
        namespace=None if namespace == "*" else namespace,
        prefix=query.text("prefix"),
        plugin_id=query.text("plugin_id"),
        node_id=query.text("node_id"),
    )
    page = Page(filters, _start(want.token) if want.token else None, want.size, want.reverse, want.filter, since=since)
    return ListVolumes(call.service.caches.of(VolumeLists), page, call.caller)


def _since(call: http.Call) -> int:
    """Return the index after which the caller wants the changes. Raises ApiError for parameters that can't be combined
    with `changes`."""
    query = call.query
    if query.text("type") != "csi":
        raise ApiError(400, "validation: changes are of CSI volumes: ask with type=csi")
    if not query.index:
        raise ApiError(400, "validation: changes=true takes index=N, the X-Nomad-Index of the list that you have")
    if query.per_page or query.text("next_token") or query.reverse:
        raise ApiError(400, "validation: changes come whole: leave out per_page, next_token and reverse")
    return query.index


def _start(token: str) -> Key:
    """Parse a page's token, which is `NAMESPACE.ID`. The first dot separates the two, because a namespace's name has
    none."""
    namespace, _, id = token.partition(".")
    return namespace, id


def _read(call: http.Call) -> http.Query:
    if call.query.text("as_of"):
        return ReadPast(call.query.namespace, call.path_id(MISSING_ID), past_moment(call.query.text("as_of")))
    return ReadVolume(call.query.namespace, call.path_id(MISSING_ID), call)


async def _register(call: http.Call) -> http.Reply:
    given = read_volumes(call.body) if call.batch is None else call.batch
    # The Volumes API page calls a second register an error, while Nomad's clients change a volume in that way. Only
    # the page sends a single volume as the body, so the body's form tells what the caller expects.
    expects_new = isinstance(given, Single) and not call.query.given("cas")
    if len(given) == 1 and call.ids:
        given = (_named_by_path(given[0], call.ids[0]),)
    command, facts = await _put_in_slices(call, given) if call.cuts else _put_volumes(call, given)
    strictness = call.service.settings.strict_register
    if call.only_if_absent or strictness is True or (strictness and expects_new):
        command = replace(command, if_exists=412 if call.only_if_absent else 409)
    with TellingOfOtherDisks(call, command.volumes):
        try:
            reply = await _register_volumes(call, command, facts)
        except ApiError as error:
            error.text = with_cure(error.text)
            if strictness == "single" and error.text.endswith(STRICT_REGISTER):
                error.text += f". {_HOW_TO_CHANGE}"
            raise
    if expects_new:
        _warn_of_change(call, command.volumes[0], reply)
    return reply


_HOW_TO_CHANGE = (
    'To change the volume, add ?cas=INDEX with the ModifyIndex that a read shows, or send it as {"Volumes": [...]}'
)


def _warn_of_change(call: http.Call, given: Volume, reply: http.Reply) -> None:
    """Say in a header that the register has changed an existing volume. The answer's body stays as Nomad's."""
    row = call.service.registry.state.volume(given.namespace, given.id)
    if row is not None and row.create_index < int(reply.headers["X-Nomad-Index"]):
        text = "this volume existed already, and the register has changed it; If-None-Match: * would have refused that"
        reply.headers = {**reply.headers, http.WARNING: text}


async def _register_volumes(call: http.Call, command: RegisterVolumes, facts: FactsByVolume) -> http.Reply:
    if call.cuts and call.query.given("cas"):
        raise ApiError(400, "validation: cas needs a batch that is written in one piece: send fewer volumes at once")
    read_at = {} if call.cuts else cas.read_at(call, [(volume.namespace, volume.id) for volume in command.volumes])
    asks = registering.asks_plugins(call.service.registry.state, command)
    if asks and len(command.volumes) <= MOST and not call.cuts:
        index, warnings = await registering.register(call, command, facts, read_at)
        answer = _Registered(call, warnings)
        answer.add(command)
        return http.Reply(
            json=answer.json(index), headers=http.freshness(index, http.Contact(last_contact=0, known_leader=True))
        )
    answer = _Registered(call, registering.unchecked(command) if asks else [])
    if call.cuts:
        return await _register_in_pieces(call, command, facts, answer)
    done = await cas.commit(call, command, with_facts(_NOT_TOO_LARGE, facts), read_at)
    answer.add(command)
    return done.reply(answer.json(done.index))


_NOT_TOO_LARGE: http.Prepare[RegisterVolumes] = http.unless(rewriting_refusal)


def _put_volumes(call: http.Call, given: Sequence[Volume]) -> tuple[RegisterVolumes, FactsByVolume]:
    volumes, empty, failover, facts = placed(given, call.query.namespace)
    return RegisterVolumes(volumes, call.query.flag("keep_secrets"), empty=empty, failover=failover), facts


async def _put_in_slices(call: http.Call, given: Sequence[Volume]) -> tuple[RegisterVolumes, FactsByVolume]:
    """Return the same as `_put_volumes` for a large batch, and let other tasks run meanwhile."""
    volumes = list[Volume]()
    whole, facts = _put_volumes(call, ())
    with call.in_slices():
        for start in range(0, len(given), REGISTER.most):
            part, its_facts = _put_volumes(call, given[start : start + REGISTER.most])
            volumes += part.volumes
            whole.empty.update(part.empty)
            whole.failover.update(part.failover)
            facts.update(its_facts)
            await http.next_slice()
    return replace(whole, volumes=tuple(volumes)), facts


def placed(
    given: Sequence[Volume], namespace: str
) -> tuple[tuple[Volume, ...], dict[Key, tuple[str, ...]], dict[Key, str], FactsByVolume]:
    """Give each volume of a body its namespace, and split off what its row doesn't hold.

    Returns the volumes, the names of the fields that each gave as empty, their failover, and their other facts.
    Failover is separate because a register of level 9 can set it too. As in Nomad since 1.3, a volume goes to the
    namespace that it names, and otherwise to the request's.
    """
    volumes = tuple([volume if volume.namespace else replace(volume, namespace=namespace) for volume in given])
    more = {(volume.namespace, volume.id): volume for volume in volumes if isinstance(volume, WithMore)}
    if not more:
        return volumes, {}, {}, {}
    volumes = tuple([Volume(*astuple(volume)[: len(Volume.__struct_fields__)]) for volume in volumes])
    empty = {key: volume.empty for key, volume in more.items() if volume.empty}
    facts = {key: dict(volume.facts) for key, volume in more.items()}
    failover = {key: values.pop(FAILOVER.name) for key, values in facts.items() if FAILOVER.name in values}
    return volumes, empty, failover, {key: values for key, values in facts.items() if values}


async def _register_in_pieces(
    call: http.Call, command: RegisterVolumes, facts: FactsByVolume, answer: _Registered
) -> http.Reply:
    """Register a large batch in several commands. All volumes are checked before any is written, so only a failure or
    another request can stop the batch halfway."""
    pieces = await http.Pieces.begin(call, command)
    registry, seen, commands, is_repeated = call.service.registry, set[Key](), [], http.repeats(call)
    with call.in_slices():
        for volumes in pieces.of(command.volumes):
            await http.next_slice()
            keys = [(volume.namespace, volume.id) for volume in volumes]
            empty = {key: command.empty[key] for key in keys if key in command.empty}
            failover = {key: command.failover[key] for key in keys if key in command.failover}
            commands.append(piece := replace(command, volumes=tuple(volumes), empty=empty, failover=failover))
            if twice := seen.intersection(keys):
                raise ApiError(400, f"validation: volume id {quoted(min(twice)[1])} is given twice")
            seen.update(keys)
            refusal = check_merge(registry.state, piece) or rewriting_refusal(registry.state, piece)
            refusal = refusal or facts_refusal(registry.state, RegisterWithFacts(piece, facts))
            if refusal is not None and not is_repeated:
                await http.settle(pieces.call_of(0), ApiError(*refusal))  # This returns if another copy came first.
                is_repeated = True
    for number, piece in enumerate(commands):
        keys = [(volume.namespace, volume.id) for volume in piece.volumes]
        its_facts = {key: facts[key] for key in keys if key in facts}
        await pieces.commit(number, RegisterWithFacts(piece, its_facts) if its_facts else piece)
        answer.add(piece)
    return pieces.reply(answer.json(pieces.index))


def _named_by_path(volume: Volume, path_id: str) -> Volume:
    """Check the only volume of a body against the path. A volume without an ID takes the path's, and otherwise the two
    must agree. If more than the ID is missing, the refusal lists all missing fields."""
    if not volume.id and path_id:
        filled = replace(volume, id=path_id)
        if volume.plugin_id and _has_modes(volume):
            volume = filled
    malformed = merge_form_refusal(volume)
    if malformed is not None:
        raise ApiError(400, with_cure(malformed))
    if not path_id:
        raise ApiError(400, f"{MISSING_ID}: validation: the path must name the volume: /v1/volume/csi/ID")
    if volume.id != path_id:
        raise http.path_disagrees("volume", path_id, volume.id)
    return volume


def _has_modes(volume: Volume) -> bool:
    return bool(volume.requested_capabilities or (volume.access_mode and volume.attachment_mode))


class _Registered:
    """Builds the answer to a register. It shows the volumes as reads do, and leaves out any that were removed
    meanwhile."""

    __slots__ = ("_call", "_texts", "_views", "_weight")

    def __init__(self, call: http.Call, warnings: list[tuple[str, str]]) -> None:
        self._call, self._weight = call, 0
        self._views = bytearray()
        """The volumes' JSON, with commas between them."""
        self._texts = warnings

    def add(self, command: RegisterVolumes) -> None:
        """Add the volumes of a command that was just applied."""
        state, rights, texts = self._call.service.registry.state, caller_rights(self._call), self._texts
        sees: views.Sees = views.nobody if rights is None else partial(sees_allocation, state, rights)
        asked = self._call.query.text("namespace")

        def visible(namespace: str) -> bool:
            return rights is not None and rights.acl.allows_one(http.LIST_VOLUMES, namespace)

        for given in command.volumes:
            row = state.volume(given.namespace, given.id)
            if row is None:
                continue
            if row.in_use and self._weight <= AT_ONCE_BYTES:
                self._weight += views.weight_of_claims(state, row)
                if self._weight > AT_ONCE_BYTES:
                    texts.insert(0, (row.id, "from here on this answer has no room for claims: a read shows them"))
            if self._weight > AT_ONCE_BYTES and row.in_use:
                view = views.without_claims(state, row, state.plugin_row(row.plugin_id))
            else:
                view = views.volume_view(state, row, state.plugin_row(row.plugin_id), sees)
            if self._views:
                self._views += b","
            self._views += encode(view)
            if asked not in ("", http.EVERY, row.namespace):
                texts.append((row.id, volume_body.other_namespace(row.namespace, asked)))
            for text in volume_body.of(state, given, row, visible, view.schedulable):
                texts.append((row.id, text))

    def json(self, index: int) -> http.Json:
        """Complete the answer, which can be done only once. A long answer is completed in its buffer, because a copy
        would hold up the event loop."""
        text = self._views
        text[:0] = b'{"Index":%d,"KnownLeader":true,"LastContact":0,"NextToken":"","Volumes":[' % index
        text += b'],"Warnings":%b}' % (encode(volume_body.listed(self._texts)) if self._texts else b'""')
        return http.Json(bytes(text) if len(text) <= COPIED else cast(bytes, text))


def caller_rights(call: http.Call) -> Rights | None:
    """Return the caller's rights, or None if its token was removed after the volumes were registered. The request isn't
    refused in that case, because it has taken effect."""
    try:
        return call.caller.rights(call.service.registry.state)
    except http.Denied:
        return None


async def _deregister(call: http.Call) -> http.Reply:
    key = call.query.namespace, call.path_id(MISSING_ID)
    command = DeregisterVolume(*key, call.query.flag("force"))
    done = await cas.commit(call, command, _before_deregister, cas.read_at(call, [key]))
    return done.reply()


async def _before_deregister(call: http.Call, command: DeregisterVolume) -> DeregisterVolume | http.Unchanged:
    await make_way(call, command.namespace, command.id, for_good=True)
    return await http.unless(_still_listed)(call, command)


def _still_listed(state: State, command: DeregisterVolume) -> Refusal | None:
    return listed_refusal(state, state.volume(command.namespace, command.id))


def may_register(call: http.Call, state: State, rights: Rights) -> bool:
    """Check the rights before the body is read. The volumes name their namespaces themselves, so the right in any
    namespace is enough here, and the command checks each volume."""
    acl = rights.acl
    return acl.allows_area("plugin", "read") and (
        acl.allows(WRITE_VOLUME, call.query.namespace) or http.allows_somewhere(state, acl, (WRITE_VOLUME,), http.EVERY)
    )


def _may_list(call: http.Call, state: State, rights: Rights) -> bool:
    """Anybody may ask for the list of host volumes, because each of its rows is checked separately."""
    return call.query.text("type") == "host" or may_list(call, state, rights)


def may_list(call: http.Call, state: State, rights: Rights) -> bool:
    """Tell whether the caller may list volumes. Besides tokens with that right, a node may list a single namespace in
    which it may mount."""
    if _LISTS(call, state, rights):
        return True
    node_id, namespace = state.access.node_of(rights.node_secret_hash), call.query.namespace
    return bool(node_id) and namespace != http.EVERY and state.access.acl_of_node(node_id).allows(MOUNT, namespace)


_LISTS = http.Need(http.LIST_VOLUMES)
LIST_DENIAL = "csi-list-volume or csi-read-volume or csi-mount-volume or list-jobs in {namespace}"

LIST = http.Read(
    route="GET /v1/volumes",
    name="listVolumes",
    need=_may_list,
    denial=LIST_DENIAL,
    summary="List volumes",
    answer=list[views.VolumeItem] | ChangesView,
    parameters=(
        http.NAMESPACE,
        TYPE,
        http.PREFIX,
        PLUGIN_ID,
        NODE_ID,
        http.Parameter("node_pool", "Only host volumes of this node pool."),
        http.Parameter("changes", "Only the changes and removals after `index`.", http.BOOLEAN),
        *http.LISTING,
        *http.BLOCKING,
    ),
    statuses=(404, 410),
    ask=_list,
)
READ = http.Read(
    route="GET /v1/volume/csi/{id}",
    name="readVolume",
    need=http.Need(http.READ_VOLUME, node_secret=True),
    summary="Read one volume",
    answer=views.AttachedVolumeView,
    parameters=(http.NAMESPACE, AS_OF, *http.BLOCKING),
    statuses=(404, 410),
    ask=_read,
)
REGISTER_VOLUMES = http.Write(
    route="PUT /v1/volume/csi/{id}",
    name="registerVolumes",
    before_body=may_register,
    denial='csi-write-volume in the namespace of each volume, and plugin { policy = "read" }',
    summary="Register volumes, all or none",
    answer=views.RegisteredView,
    parameters=(
        http.NAMESPACE,
        http.Parameter("keep_secrets", "An existing volume keeps its secrets if none are given.", http.BOOLEAN),
        cas.CAS,
        registering.STRICT,
        http.INDEX,
        http.WAIT,
    ),
    statuses=(412,),
    body=REGISTER,
    batch=REGISTER,
    reply=_register,
)
REGISTER_ANY = replaced(REGISTER_VOLUMES, route="PUT /v1/volumes", name="putVolumes")
"""A register may also use the path of the list, which names no volume."""
DEREGISTER = http.Write(
    route="DELETE /v1/volume/csi/{id}",
    name="deregisterVolume",
    denial="csi-write-volume in {namespace}",
    summary="Deregister a volume",
    parameters=(http.NAMESPACE, FORCE, cas.CAS, http.INDEX, http.WAIT),
    statuses=(404,),
    reply=_deregister,
)


# This endpoint parses volume files in HCL or JSON, for clients that have no parser, such as the console.


LONGEST = 32 * 1024
"""A file may have at most so many characters."""


class ParsedView(View):
    """The volumes of a file, in the form of a register's body. `Warnings` are sentences for people. If `KeepSecrets` is
    true, register the volumes with keep_secrets=true."""

    keep_secrets: bool
    volumes: list[dict[str, Any]]
    warnings: list[str]


class ParseRequest(Struct, frozen=True):
    source: str = ""

    def __repr__(self) -> str:
        """Hide the content, because a volume file may have secrets."""
        return "ParseRequest(…)"


_BODY: http.Object[ParseRequest] = http.Object(
    ParseRequest, {"Source": ("source", http.Text(longest=LONGEST))}, passed=http.REQUESTS
)


async def _parse(call: http.Call) -> http.Reply:
    return await http.apart(lambda: _parsed(call)) if len(call.body) > http.LIGHT_BODY else _parsed(call)


def _parsed(call: http.Call) -> http.Reply:
    body = http.read_json(call.body, _BODY)
    try:
        parsed = volume_file.parse(body.source, "file")
    except volume_file.VolumeFileError as error:
        raise ApiError(400, f"validation: {error}") from None
    return http.Reply(json=http.Json(encode(ParsedView(parsed.keeps_secrets, parsed.volumes, parsed.warnings))))


PARSE = http.Admin(
    route="PUT /v1/volumes/parse",
    name="parseVolumeFile",
    need=may_register,
    denial='csi-write-volume in {namespace}, and plugin { policy = "read" }',
    summary="Read a volume file, in HCL or JSON, into the volumes that a register takes; nothing is registered",
    answer=ParsedView,
    body=_BODY,
    reply=_parse,
)
