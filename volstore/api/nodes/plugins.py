"""The endpoints of plugins: list and read. Nodes' reports create and remove plugins."""

from __future__ import annotations

from collections.abc import Awaitable, Iterator
from functools import partial
from operator import attrgetter

from volstore.api.common.filters import schema_of
from volstore.api.common.large_views import large_reply
from volstore.api.common.parameters import TYPE
from volstore.api.common.resource import Resource, Right, Search
from volstore.api.nodes.plugin_views import PluginItem, PluginView, plugin_item, plugin_view
from volstore.core.model import Plugin
from volstore.core.state import State
from volstore.core.store import tombstones
from volstore.http.auth.rights import Need
from volstore.http.json.parameters import BLOCKING, LISTING, PREFIX
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import Query, Read


class _Present:
    """The plugins with instances. The table also has those that stay for their volumes."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.get = state.plugin
        self.moved_since = state.plugin_moved_since
        self.any_moved_since = state.plugins_moved_since

    def __iter__(self) -> Iterator[Plugin]:
        return iter(self._state.plugins())


PLUGINS = Resource[Plugin](
    kind=tombstones.PLUGIN,
    rows=_Present,
    id=attrgetter("id"),
    right=Right(area=("plugin", "list")),
    view=lambda state, plugin: plugin_item(plugin),
    schema=schema_of(PluginItem, "structs.CSIPlugin"),
    missing_id="missing plugin ID",
    not_found="plugin not found",
    events=None,
    search=Search(context="plugins", texts=lambda plugin: (plugin.id,), found=lambda plugin: (plugin.id, None)),
)
"""Its changes show in its volumes, so its events are handled with theirs (events/lines.py, volumes/watch.py)."""


def _list(call: Call) -> Query | Reply:
    listed = PLUGINS.list(call)
    kind = call.query.text("type")
    if kind not in ("", "csi"):
        call.remarks.append(f'there are no plugins of type "{printable(kind, 64)}": the type is csi')
    return listed if kind == "csi" else Reply(json=Json(b"[]"))


def _read(call: Call) -> Query:
    """With its instances, which may be thousands."""
    id = call.path_id(PLUGINS.missing_id)

    def reply(state: State) -> Awaitable[Reply]:
        begin = partial(plugin_view, state, PLUGINS.find(state, id), call.caller.rights(state).acl)
        return large_reply(call, state, (PLUGINS.kind, id), begin)

    return PLUGINS.watch_row(id, reply)


LIST = Read(
    route="GET /v1/plugins",
    name="listPlugins",
    need=PLUGINS.right,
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
