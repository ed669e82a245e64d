"""The endpoints of namespaces."""

from __future__ import annotations

from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from volstore.api.acl.bodies import LINE
from volstore.api.acl.views import NamespaceView, namespace_view
from volstore.api.common.filter_schemas import NAMESPACE
from volstore.api.common.paging import Asked, Order, answer, wanted
from volstore.api.common.views import encode
from volstore.core.acl.callers import Rights
from volstore.core.acl.namespaces import DeleteNamespace, StoreNamespace, namespace_refusal
from volstore.core.model import DEFAULT_NAMESPACE, Choice, TaskRules
from volstore.core.rules import Refusal, quoted
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.core.volumes.queries import VolumeQuery
from volstore.http.auth.caller import HttpCaller
from volstore.http.auth.rights import nothing, sees_namespace
from volstore.http.json.parameters import BLOCKING, LISTING, PREFIX
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import REQUESTS, ListOf, MapOf, Nullable, Object, Schema, SchemaError, Text
from volstore.http.server.call import Call
from volstore.http.server.commit import (
    commit,
    unless,
)
from volstore.http.server.declaration import NotFound, Query, Read, Write
from volstore.http.server.registry import Contact
from volstore.http.watch.topics import NamespacesTopic, Topic

_ORDER = Order(attrgetter("name"))

_MISSING = "Missing Namespace Name"


class ListNamespaces(Struct, frozen=True):
    """Lists the namespaces in which the caller has any right."""

    caller: HttpCaller
    prefix: str
    want: Asked

    def topic(self, state: State) -> tuple[Topic, str]:
        return NamespacesTopic(), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.namespaces_moved_since(index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        acl = self.caller.rights(state).acl
        shown = [
            namespace
            for namespace in state.namespaces()
            if namespace.name.startswith(self.prefix) and sees_namespace(acl, namespace.name)
        ]
        return await answer(shown, self.want, _ORDER, namespace_view, NAMESPACE)


class ReadNamespace(Struct, frozen=True):
    name: str

    def topic(self, state: State) -> tuple[Topic, str]:
        return NamespacesTopic(), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.namespace_moved_since(self.name, index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        namespace = state.namespace(self.name)
        if namespace is None:
            raise NotFound("Namespace not found")
        return Reply(json=Json(encode(namespace_view(namespace))))


_NAMES: Nullable[tuple[str, ...]] = Nullable(ListOf(Text(longest=256, one_line=True), most=256))


def _choice() -> Nullable[Choice]:
    named: dict[str, tuple[str, Schema[Any]]] = {
        "Default": ("default", LINE),
        "Allowed": ("allowed", _NAMES),
        "Denied": ("denied", _NAMES),
    }
    return Nullable(Object(Choice, named))


class _NoQuota(Schema[None]):
    """A quota must be empty: users would expect a stored one to have an effect."""

    def read(self, value: object) -> None:
        if value not in (None, ""):
            raise SchemaError("volstore has no quotas: leave it empty")

    def schema(self) -> dict[str, object]:
        return {"type": ["string", "null"], "maxLength": 0}


def _described(quota: None = None, **said: Any) -> StoreNamespace:
    return StoreNamespace(**{"name": "", **said})


_MEMBERS: dict[str, tuple[str, Schema[Any]]] = {
    "Name": ("name", LINE),
    "Description": ("description", Text(longest=4096)),
    "Quota": ("quota", _NoQuota()),
    "Meta": ("meta", MapOf(Text(longest=4096), most=256)),
    "Capabilities": (
        "capabilities",
        Nullable(
            Object(
                TaskRules,
                {
                    "EnabledTaskDrivers": ("enabled_task_drivers", _NAMES),
                    "DisabledTaskDrivers": ("disabled_task_drivers", _NAMES),
                    "EnabledNetworkModes": ("enabled_network_modes", _NAMES),
                    "DisabledNetworkModes": ("disabled_network_modes", _NAMES),
                },
            )
        ),
    ),
    "NodePoolConfiguration": ("node_pools", _choice()),
    "VaultConfiguration": ("vault", _choice()),
    "ConsulConfiguration": ("consul", _choice()),
}
BODY: Object[StoreNamespace] = Object(
    _described,
    _MEMBERS,
    passed=("Hash", "CreateIndex", "ModifyIndex", *REQUESTS),
)


def _list(call: Call) -> Query:
    return ListNamespaces(call.caller, call.query.text("prefix"), wanted(call.query, NAMESPACE))


def _read(call: Call) -> Query:
    return ReadNamespace(call.path_id(_MISSING))


async def _put(call: Call) -> Reply:
    name, body = call.path_id(_MISSING), read_json(call.body, BODY)
    if body.name not in ("", name):
        raise ApiError(400, "Namespace name does not match request path")
    done = await commit(call, _checked(replace(body, name=name)))
    return done.reply(index_only=True)


async def _put_unnamed(call: Call) -> Reply:
    """The name is in the body, as Nomad's clients send it."""
    done = await commit(call, _checked(read_json(call.body, BODY)))
    return done.reply(index_only=True)


def _checked(command: StoreNamespace) -> StoreNamespace:
    refusal = namespace_refusal(command.name, command.description)
    if refusal is not None:
        raise ApiError(refusal.status, f"Invalid namespace {quoted(command.name)}: {refusal.text}")
    return command


async def _delete(call: Call) -> Reply:
    done = await commit(call, DeleteNamespace(call.path_id(_MISSING)), unless(_stays))
    return done.reply(index_only=True)


def _stays(state: State, command: DeleteNamespace) -> Refusal | None:
    """The refusals of a delete that Nomad's clients know by their words."""
    if command.name == DEFAULT_NAMESPACE:
        return Refusal(400, "validation: can not delete default namespace")
    volume = next(state.volumes(VolumeQuery(namespace=command.name)), None)
    if volume is None:
        return None
    text = f"namespace {command.name} has volumes associated with it, {volume.id} among them: deregister them first"
    return Refusal(409, text)


def _sees(call: Call, state: State, rights: Rights) -> bool:
    return sees_namespace(rights.acl, call.ids[0])


LIST = Read(
    route="GET /v1/namespaces",
    name="listNamespaces",
    need=nothing,
    summary="List namespaces",
    answer=list[NamespaceView],
    parameters=(PREFIX, *LISTING, *BLOCKING),
    ask=_list,
)
READ = Read(
    route="GET /v1/namespace/{id}",
    name="readNamespace",
    need=_sees,
    denial="any capability in it",
    summary="Read one namespace",
    answer=NamespaceView,
    parameters=BLOCKING,
    statuses=(404,),
    ask=_read,
)
PUT = Write(
    route="PUT /v1/namespace/{id}",
    name="putNamespace",
    summary="Make or change a namespace",
    body=BODY,
    reply=_put,
)
PUT_UNNAMED = Write(
    route="PUT /v1/namespace",
    name="putNamedNamespace",
    summary="Make or change the namespace that the body names",
    body=BODY,
    reply=_put_unnamed,
)
DELETE = Write(
    route="DELETE /v1/namespace/{id}",
    name="deleteNamespace",
    summary="Remove a namespace that holds nothing",
    statuses=(404,),
    reply=_delete,
)
