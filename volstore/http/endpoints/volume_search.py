"""Searches volumes for people: by any part of their names and by state, in any order, with counts by state.

A list (`volumes.LIST`) is for programs, in the order of its keys. This search looks at each volume, in slices, and
keeps only the requested page, so that the console can show 100,000 volumes without fetching them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

from msgspec import Struct

from volstore.core.errors import ApiError
from volstore.core.model import Plugin, Volume, dates
from volstore.core.queries import VolumeQuery, claimants, claimed_nodes
from volstore.core.state import State
from volstore.http.endpoints.lists import Page, rows_of_one_moment
from volstore.http.endpoints.views import View, encode
from volstore.http.json.parameters import BLOCKING, Query
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import printable
from volstore.http.registry import Contact
from volstore.http.server.call import Call
from volstore.http.server.caller import HttpCaller
from volstore.http.server.declaration import Read
from volstore.http.server.rights import LIST_VOLUMES, READ_VOLUME, Need, visible_namespaces
from volstore.http.server.slices import next_slice
from volstore.http.server.watch import Topic

LARGEST_PAGE = 500
"""The most volumes in one answer."""
DEEPEST = 10_000
"""The last position at which a page may begin: each answer sorts all volumes before it."""
LONGEST_SEARCH = 256
MOST_WORDS = 10
MOST_NODES = 20
"""The most nodes shown for a volume; thousands may share it."""
LOOKED_AT = 2000
"""Volumes checked before other tasks of the loop get a turn: under 5 ms of work."""

IN_USE, FREE, RELEASING, UNSCHEDULABLE = 1, 2, 4, 8
STATES = {"in-use": IN_USE, "free": FREE, "releasing": RELEASING, "unschedulable": UNSCHEDULABLE}
"""The states of a volume; it may be in several. One that is being released still has a past claim."""

SORTS: dict[str, Callable[[Volume], Any] | None] = {
    "id": None,
    "name": lambda volume: volume.name.lower(),
    "plugin": lambda volume: volume.plugin_id,
    "claims": lambda volume: len(volume.read_claims) + len(volume.write_claims),
    "capacity": lambda volume: volume.capacity or volume.requested_capacity_min,
    "changed": lambda volume: volume.modify_index,
    "created": lambda volume: volume.create_index,
}
"""The sort keys; None: the tables' own order, by namespace and ID."""


class HolderView(View):
    """A node with a claim on a volume. Its name is empty for callers that may not read nodes."""

    id: str
    name: str


class FoundVolumeView(View):
    """`HeldOn`: the nodes with claims, null for callers that may only list. `AccessModes`: the modes in which it may be
    used. `Capacity`: the provider's, otherwise the requested minimum.
    """

    access_mode: str
    access_modes: list[str]
    capacity: int
    controller_required: bool
    controllers_expected: int
    controllers_healthy: int
    create_time: int
    external_id: str
    held_on: list[HolderView] | None
    id: str
    modify_index: int
    modify_time: int
    name: str
    namespace: str
    nodes_expected: int
    nodes_healthy: int
    plugin_id: str
    provider: str
    readers: int
    releasing: int
    schedulable: bool
    writers: int


class CountsView(View):
    """The counts of all volumes that match the search, regardless of `state`."""

    all: int
    free: int
    in_use: int
    releasing: int
    unschedulable: int


class FoundVolumesView(View):
    """`Total`: the number of all results; `Volumes`: the page."""

    counts: CountsView
    total: int
    volumes: list[FoundVolumeView]


class Wanted(Struct, frozen=True):
    """The search: volumes with all `words` in ID, name or external ID, and with all of `states` (bits)."""

    query: VolumeQuery
    allocation_id: str = ""
    words: tuple[str, ...] = ()
    states: int = 0
    access_mode: str = ""
    sort: str = "id"
    reverse: bool = False
    size: int = 50
    offset: int = 0


class FindVolumes:
    """The question (`declaration.Question`)."""

    def __init__(self, wanted: Wanted, caller: HttpCaller) -> None:
        self._wanted = wanted
        self._caller = caller

    def topic(self, state: State) -> tuple[Topic, str]:
        return self._wanted.query, ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.volumes_moved_since(self._wanted.query, index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        wanted, acl = self._wanted, self._caller.rights(state).acl
        visible = visible_namespaces(state, acl, LIST_VOLUMES) if wanted.query.namespace is None else None
        readable = visible_namespaces(state, acl, READ_VOLUME)
        volumes, plugins, _ = await rows_of_one_moment(state, Page(wanted.query, visible=visible))
        page, counts = await _looked_through(volumes, plugins, wanted)
        names = acl.allows_area("node", "read")

        def holders(volume: Volume) -> list[HolderView] | None:
            if readable is not None and volume.namespace not in readable:
                return None
            nodes = sorted(claimed_nodes(volume))[:MOST_NODES]
            return [HolderView(id, row.name if names and (row := state.node(id)) else "") for id in nodes]

        found = FoundVolumesView(
            counts=CountsView(
                all=sum(counts.values()),
                free=_having(counts, FREE),
                in_use=_having(counts, IN_USE),
                releasing=_having(counts, RELEASING),
                unschedulable=_having(counts, UNSCHEDULABLE),
            ),
            total=_having(counts, wanted.states),
            volumes=[_found(volume, plugins[volume.plugin_id], holders(volume)) for volume in page],
        )
        return Reply(json=Json(encode(found)))


async def _looked_through(
    volumes: list[Volume], plugins: dict[str, Plugin | None], wanted: Wanted
) -> tuple[list[Volume], Counter[int]]:
    """The page, and the number of volumes for each combination of states."""
    useless = {id for id, plugin in plugins.items() if plugin is None or not plugin.schedulable}
    counts: Counter[int] = Counter()
    key, best = SORTS[wanted.sort], list[Volume]()
    if key is None and wanted.reverse:
        volumes.reverse()
    most = wanted.offset + wanted.size
    for start in range(0, len(volumes), LOOKED_AT):
        if start:
            await next_slice()
        # A comprehension for each question: of 100,000 volumes every call of a function would be felt while one types.
        some = volumes[start : start + LOOKED_AT]
        for word in wanted.words:
            some = [one for one in some if word in f"{one.id}\n{one.name}\n{one.external_id}".lower()]
        if wanted.allocation_id:
            some = [one for one in some if _holds(one, wanted.allocation_id)]
        if wanted.access_mode:
            some = [one for one in some if _offers(one, wanted.access_mode)]
        states = [states_of(one) if one.read_claims or one.write_claims or one.past_claims else FREE for one in some]
        if useless:
            states = [
                state | UNSCHEDULABLE if one.plugin_id in useless else state
                for one, state in zip(some, states, strict=True)
            ]
        counts.update(states)
        taken = some
        if wanted.states:
            taken = [one for one, state in zip(some, states, strict=True) if state & wanted.states == wanted.states]
        if key is not None:
            best = sorted(best + taken, key=key, reverse=wanted.reverse)[:most]
        elif len(best) < most:
            best += taken
    return best[wanted.offset : most], counts


def states_of(volume: Volume) -> int:
    """The states that follow from the volume alone. Whether it can be scheduled depends on its plugin."""
    if not volume.in_use:
        return FREE
    held = IN_USE if volume.read_claims or volume.write_claims else 0
    return held | (RELEASING if volume.past_claims else 0)


def _holds(volume: Volume, allocation_id: str) -> bool:
    return volume.in_use and allocation_id in claimants(volume)


def _offers(volume: Volume, access_mode: str) -> bool:
    return any(capability.access_mode == access_mode for capability in volume.requested_capabilities)


def _having(counts: Counter[int], states: int) -> int:
    return sum(count for combination, count in counts.items() if combination & states == states)


def _found(volume: Volume, plugin: Plugin | None, holders: list[HolderView] | None) -> FoundVolumeView:
    shown = plugin or Plugin(id=volume.plugin_id, provider=volume.provider)
    created, modified = dates(volume)
    return FoundVolumeView(
        access_mode=volume.access_mode if volume.in_use else "",
        access_modes=list(dict.fromkeys(offered.access_mode for offered in volume.requested_capabilities)),
        capacity=volume.capacity or volume.requested_capacity_min,
        controller_required=shown.controller_required and shown.present,
        controllers_expected=shown.controllers_expected,
        controllers_healthy=shown.controllers_healthy,
        create_time=created,
        external_id=volume.external_id,
        held_on=holders,
        id=volume.id,
        modify_index=volume.modify_index,
        modify_time=modified,
        name=volume.name,
        namespace=volume.namespace,
        nodes_expected=shown.nodes_expected,
        nodes_healthy=shown.nodes_healthy,
        plugin_id=volume.plugin_id,
        provider=shown.provider,
        readers=len(volume.read_claims),
        releasing=len(volume.past_claims),
        schedulable=shown.schedulable,
        writers=len(volume.write_claims),
    )


def _find(call: Call) -> FindVolumes:
    query = call.query
    search, size, offset = query.text("search"), query.per_page or 50, query.offset
    if len(search) > LONGEST_SEARCH:
        raise ApiError(400, f"validation: search has {len(search)} characters; {LONGEST_SEARCH} are taken")
    words = tuple(dict.fromkeys(search.lower().split()))
    if len(words) > MOST_WORDS:
        raise ApiError(400, f"validation: search has {len(words)} words; {MOST_WORDS} are taken")
    if size > LARGEST_PAGE:
        raise ApiError(400, f"validation: per_page is {size}; at most {LARGEST_PAGE} are shown at once")
    if offset > DEEPEST:
        raise ApiError(
            400,
            f"validation: offset is {offset}, and a page begins at {DEEPEST} at the latest: search for less, turn the "
            "order round, or list all with /v1/volumes",
        )
    namespace, sort = query.namespace, query.text("sort") or "id"
    if sort not in SORTS:
        raise ApiError(400, f'validation: sort is "{printable(sort, 64)}"; expected one of {", ".join(SORTS)}')
    return FindVolumes(
        Wanted(
            query=VolumeQuery(
                namespace=None if namespace == "*" else namespace,
                plugin_id=query.text("plugin_id"),
                node_id=query.text("node_id"),
            ),
            allocation_id=query.text("allocation_id"),
            words=words,
            states=_states(query),
            access_mode=query.text("access_mode"),
            sort=sort,
            reverse=query.reverse,
            size=size,
            offset=offset,
        ),
        call.caller,
    )


def _states(query: Query) -> int:
    wanted = 0
    for state in filter(None, query.text("state").split(",")):
        if state not in STATES:
            raise ApiError(400, f'validation: state is "{printable(state, 64)}"; expected {", ".join(STATES)}')
        wanted |= STATES[state]
    return wanted


FIND = Read(
    name="findVolumes",
    need=Need(LIST_VOLUMES),
    summary="Find volumes by text and state, in any order, with counts",
    answer=FoundVolumesView,
    parameters=(
        "namespace",
        "search",
        "state",
        "access_mode",
        "plugin_id",
        "node_id",
        "allocation_id",
        "sort",
        "reverse",
        "per_page",
        "offset",
        *BLOCKING,
    ),
    ask=_find,
)
