"""The endpoints of node pools."""

from __future__ import annotations

from functools import partial
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from volstore.api.acl.bodies import TtlKind
from volstore.api.acl.views import go_duration
from volstore.api.claims.allocation_body import Checked
from volstore.api.common.filter_schemas import NODE
from volstore.api.common.filters import shape_of
from volstore.api.common.paging import Asked, Order, answer, itself, wanted
from volstore.api.common.parameters import OS, RESOURCES
from volstore.api.common.schemas import IDENTIFIER, NAME
from volstore.api.common.views import View, encode
from volstore.api.nodes.body import TEXTS
from volstore.api.nodes.views import NodeItem, node_item
from volstore.core.nodes.commands import DeleteNodePool, PutNodePool
from volstore.core.nodes.rows import ALL_NODES, NodePool
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.http.auth.rights import Need
from volstore.http.json.parameters import BLOCKING, LISTING, PREFIX
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import REQUESTS, Boolean, Nullable, Object, Text
from volstore.http.server.call import Call
from volstore.http.server.commit import (
    commit,
)
from volstore.http.server.declaration import NotFound, Query, Read, Write
from volstore.http.server.registry import Contact
from volstore.http.watch.topics import NodesTopic, PoolsTopic, Topic


class NodePoolView(View):
    """`NodeIdentityTTL` is a duration of Go's, "" for none."""

    create_index: int
    description: str
    meta: dict[str, str] | None
    modify_index: int
    name: str
    node_identity_ttl: str
    scheduler_configuration: dict[str, Any] | None


_MISSING = "missing node pool name"
_BY_NAME = Order(attrgetter("name"))
_BY_ID = Order(attrgetter("id"))
POOL = shape_of(NodePoolView, "structs.NodePool")


class ListPools(Struct, frozen=True):
    prefix: str
    want: Asked

    def topic(self, state: State) -> tuple[Topic, str]:
        return PoolsTopic(), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.pools_moved_since(index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        return await answer(state.pools.all(self.prefix), self.want, _BY_NAME, pool_view, POOL)


class ReadPool(Struct, frozen=True):
    name: str

    def topic(self, state: State) -> tuple[Topic, str]:
        return PoolsTopic(), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.pool_moved_since(self.name, index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        pool = state.pools.get(self.name)
        if pool is None:
            raise NotFound("node pool not found")
        return Reply(json=Json(encode(pool_view(pool))))


class PoolNodes(Struct, frozen=True):
    """Lists the nodes of a pool, in the form of node lists."""

    name: str
    want: Asked
    os: bool
    resources: bool

    def topic(self, state: State) -> tuple[Topic, str]:
        return NodesTopic(""), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.nodes_moved_since("", index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        if state.pools.get(self.name) is None:
            raise NotFound("node pool not found")
        if self.name == ALL_NODES:
            found = list(state.nodes())
        else:
            found = [node for id in state.pools.node_ids(self.name) if (node := state.node(id)) is not None]
        shown = partial(node_item, os=self.os, resources=self.resources)
        return await answer(found, self.want, _BY_ID, shown, NODE, itself)


def pool_view(pool: NodePool) -> NodePoolView:
    return NodePoolView(
        create_index=pool.create_index,
        description=pool.description,
        meta=pool.meta or None,
        modify_index=pool.modify_index,
        name=pool.name,
        node_identity_ttl=go_duration(pool.identity_ttl),
        scheduler_configuration=pool.scheduler,
    )


def _pool(**members: Any) -> NodePool:
    return NodePool(**{"name": "", **members})


BODY: Object[NodePool] = Object(
    _pool,
    {
        "Name": ("name", IDENTIFIER),
        "Description": ("description", NAME),
        "Meta": ("meta", TEXTS),
        "NodeIdentityTTL": ("identity_ttl", TtlKind()),
        "SchedulerConfiguration": (
            "scheduler",
            Nullable(Checked({"SchedulerAlgorithm": Text(longest=64), "MemoryOversubscriptionEnabled": Boolean()})),
        ),
    },
    passed=("CreateIndex", "ModifyIndex", "Hash", *REQUESTS),
)


def _list(call: Call) -> Query:
    return ListPools(call.query.text("prefix"), wanted(call.query, POOL))


def _read(call: Call) -> Query:
    return ReadPool(call.path_id(_MISSING))


def _nodes(call: Call) -> Query:
    os, resources = (
        call.query.field_flag(name, doing="Failed to parse node list fields: ") for name in ("os", "resources")
    )
    return PoolNodes(call.path_id(_MISSING), wanted(call.query, NODE), os, resources)


async def _put(call: Call) -> Reply:
    name, pool = call.path_id(_MISSING), read_json(call.body, BODY)
    if pool.name not in ("", name):
        raise ApiError(400, "Node pool name does not match request path")
    done = await commit(call, PutNodePool(replace(pool, name=name)))
    return done.reply(index_only=True)


async def _put_unnamed(call: Call) -> Reply:
    """The name is in the body, as Nomad's clients send it."""
    done = await commit(call, PutNodePool(read_json(call.body, BODY)))
    return done.reply(index_only=True)


async def _delete(call: Call) -> Reply:
    done = await commit(call, DeleteNodePool(call.path_id(_MISSING)))
    return done.reply(index_only=True)


_READS = Need(area=("node", "read"))

LIST = Read(
    route="GET /v1/node/pools",
    name="listNodePools",
    need=_READS,
    summary="List node pools",
    answer=list[NodePoolView],
    parameters=(PREFIX, *LISTING, *BLOCKING),
    ask=_list,
)
READ = Read(
    route="GET /v1/node/pool/{id}",
    name="readNodePool",
    need=_READS,
    summary="Read one node pool",
    answer=NodePoolView,
    parameters=BLOCKING,
    statuses=(404,),
    ask=_read,
)
NODES = Read(
    route="GET /v1/node/pool/{id}/nodes",
    name="listNodesOfPool",
    need=_READS,
    summary="List the nodes of a pool",
    answer=list[NodeItem],
    parameters=(OS, RESOURCES, *LISTING, *BLOCKING),
    statuses=(404,),
    ask=_nodes,
)
PUT = Write(
    route="PUT /v1/node/pool/{id}",
    name="putNodePool",
    summary="Make or change a node pool",
    body=BODY,
    reply=_put,
)
PUT_UNNAMED = Write(
    route="PUT /v1/node/pools",
    name="putNamedNodePool",
    summary="Make or change the node pool that the body names",
    body=BODY,
    reply=_put_unnamed,
)
DELETE = Write(
    route="DELETE /v1/node/pool/{id}",
    name="deleteNodePool",
    summary="Remove a node pool without nodes",
    statuses=(404,),
    reply=_delete,
)
