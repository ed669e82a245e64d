"""Serves the IDs of a namespace's volumes, for the copy that each node keeps for Docker and podman.

Every node follows this list. With the ordinary list of volumes, each claim would wake all nodes and send them all
volumes. Here, claims and plugins wake nobody, and an answer has only the IDs that came or went.
"""

from functools import partial
from itertools import takewhile

from volstore.registry.api.common.paging import RENDERED, rendered
from volstore.registry.api.common.resource import Watched
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.volumes.endpoints import LIST_DENIAL, may_list
from volstore.registry.api.volumes.lists import Page, rows_of_one_moment
from volstore.registry.api.volumes.watch import names_in
from volstore.registry.core.lifecycle.rows import CREATE
from volstore.registry.core.state import State
from volstore.registry.core.store import tombstones
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

MOST_NEW = 4096
"""At most so many new volumes, counted over all namespaces, are looked at. If there are more, the answer is the whole
list."""


class NamesView(View):
    """The IDs of the volumes that were `Added` and `Removed` after the request's index. If `Whole` is true, `Added` has
    all IDs instead.

    `Creating` has all volumes that are being created, each with its class. A change of these doesn't end a blocking
    query.
    """

    added: list[str]
    creating: dict[str, str]
    removed: list[str]
    whole: bool


def _changes(state: State, namespace: str, since: int) -> tuple[list[str], list[str]] | None:
    """Return the IDs that were added and those that were removed since the index, or None if that isn't known."""
    if not max(1, state.tombstones.floor, state.unbroken_since) <= since <= state.index:
        return None
    added = []
    for number, volume in enumerate(takewhile(lambda row: row.create_index > since, state.newest_volumes())):
        if number == MOST_NEW:
            return None
        if volume.namespace == namespace:
            added.append(volume.id)
    gone = (tombstone for tombstone in state.tombstones.since(since) if tombstone.kind == tombstones.VOLUME)
    # This includes volumes that only left a node, which the next line leaves out.
    left = {tombstone.id for tombstone in gone if tombstone.namespace == namespace}
    return sorted(added), sorted(id for id in left if state.volume(namespace, id) is None)


def _moved(namespace: str, state: State, since: int) -> bool:
    return _changes(state, namespace, since) != ([], [])


async def _answer(namespace: str, since: int, state: State) -> http.Reply:
    unfinished = state.lifecycle.all_unfinished_in(namespace)
    creating = {operation.volume_id: operation.class_name for operation in unfinished if operation.kind == CREATE}
    if (changes := _changes(state, namespace, since)) is not None:
        added, removed = changes
        return http.Reply(
            json=http.Json(encode(NamesView(added=added, creating=creating, removed=removed, whole=False)))
        )
    volumes, _, _ = await rows_of_one_moment(state, Page(VolumeQuery(namespace=namespace)))
    portions = ([volume.id for volume in volumes[at : at + RENDERED]] for at in range(0, len(volumes), RENDERED))
    around = b'{"Added":', b',"Creating":%b,"Removed":[],"Whole":true}' % encode(creating)
    return http.Reply(json=http.Json(await rendered(portions, around)))


def _ask(call: http.Call) -> http.Query:
    namespace = call.query.namespace
    if namespace == http.EVERY:
        raise ApiError(400, "validation: names are of one namespace")
    return Watched(names_in(namespace), partial(_moved, namespace), partial(_answer, namespace, call.query.index))


NAMES = http.Read(
    route="GET /v1/volumes/names",
    name="listVolumeNames",
    need=may_list,
    denial=LIST_DENIAL,
    summary="List the IDs of a namespace's CSI volumes, or those that came and went after `index`",
    answer=NamesView,
    parameters=(http.NAMESPACE, *http.BLOCKING),
    ask=_ask,
)
