"""The endpoints of plugins: list and read. Nodes' reports create and remove plugins."""

from __future__ import annotations

from functools import partial
from operator import attrgetter

from msgspec import Struct

from volstore.api.common.filter_schemas import PLUGIN
from volstore.api.common.paging import Asked, Order, answer, wanted
from volstore.api.common.parameters import TYPE
from volstore.api.nodes.plugin_views import PluginItem, PluginView, plugin_item, plugin_view
from volstore.core.state import State
from volstore.http.auth.rights import Need
from volstore.http.json.parameters import BLOCKING, LISTING, PREFIX
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import NotFound, Query, Read
from volstore.http.server.registry import Contact
from volstore.http.watch.topics import ALL_PLUGINS, PluginTopic, Topic

_ORDER = Order(attrgetter("id"))


class ListPlugins(Struct, frozen=True):
    prefix: str
    want: Asked

    def topic(self, state: State) -> tuple[Topic, str]:
        return ALL_PLUGINS, ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.plugins_moved_since(index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        found = [plugin for plugin in state.plugins() if plugin.id.startswith(self.prefix)]
        return await answer(found, self.want, _ORDER, plugin_item, PLUGIN)


class ReadPlugin(Struct, frozen=True):
    id: str
    call: Call

    def topic(self, state: State) -> tuple[Topic, str]:
        return PluginTopic(self.id), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.plugin_moved_since(self.id, index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        plugin = state.plugin(self.id)
        if plugin is None:
            raise NotFound("plugin not found")
        begin = partial(plugin_view, state, plugin, self.call.caller.rights(state).acl)
        return await self.call.large_reply(state, PluginTopic(self.id), begin)


def _list(call: Call) -> Query | Reply:
    want = wanted(call.query, PLUGIN)
    kind = call.query.text("type")
    if kind not in ("", "csi"):
        call.remarks.append(f'there are no plugins of type "{printable(kind, 64)}": the type is csi')
    return ListPlugins(call.query.text("prefix"), want) if kind == "csi" else Reply(json=Json(b"[]"))


def _read(call: Call) -> Query:
    return ReadPlugin(call.path_id("missing plugin ID"), call)


LIST = Read(
    route="GET /v1/plugins",
    name="listPlugins",
    need=Need(area=("plugin", "list")),
    summary="List plugins",
    answer=list[PluginItem],
    parameters=(TYPE, PREFIX, *LISTING, *BLOCKING),
    statuses=(404,),
    ask=_list,
)
READ = Read(
    route="GET /v1/plugin/csi/{id}",
    name="readPlugin",
    need=Need(area=("plugin", "read")),
    summary="Read one plugin",
    answer=PluginView,
    parameters=BLOCKING,
    statuses=(404,),
    ask=_read,
)
