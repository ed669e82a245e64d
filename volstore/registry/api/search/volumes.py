"""Searches volumes for people: by any part of their names and by state, in any order, and with counts by state.

The plain list of volumes is for programs, and has only the order of its keys. This search reads the catalog of volumes
and keeps only the requested page, so that the console can show 100,000 volumes without fetching them all.
"""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import cache, lru_cache, partial
from itertools import batched, compress
from operator import itemgetter
from typing import Any

from msgspec import Struct

from volstore.registry.api.common.paging import in_order, itself
from volstore.registry.api.common.schemas import NODE_ID, PLUGIN_ID
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.health.catching_up import catch_up
from volstore.registry.api.search.catalog import (
    BLOCK,
    Block,
    TimeSlice,
    VolumeCatalog,
    in_blocks,
    labels_of,
)
from volstore.registry.api.search.overview import (
    OverviewView,
    attached,
    class_of,
    maybe_stuck,
    overview_of,
    usage_of,
    why_stuck,
)
from volstore.registry.api.search.terms import SEARCH, Terms
from volstore.registry.api.volumes.lists import Page, rows_of_one_moment
from volstore.registry.core.nodes.rows import Plugin, shows_controller
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery, claimed_nodes
from volstore.registry.core.volumes.rows import Capability, Volume, dates, shown_modes
from volstore.registry.health import safety
from volstore.registry.health.alone import only_lists
from volstore.registry.health.census import rows
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

# The part below picks a search's page out of blocks of volumes, and counts the matches by state. A user waits for this
# after each letter that they type, so no Python function is called for each volume. Instead, a search reads whole
# columns, and decides once for all volumes with the same traits.


IN_USE, FREE, RELEASING, UNSCHEDULABLE = 1, 2, 4, 8
STATES = {"in-use": IN_USE, "free": FREE, "releasing": RELEASING, "unschedulable": UNSCHEDULABLE}
"""A volume may be in several of these states at once. A volume is "releasing" while it still has a past claim. A
volume that is only listed isn't meant to be mounted, and so isn't "unschedulable"."""

SORTS: dict[str, Callable[[Volume], Any] | None] = {
    "id": None,
    "name": lambda volume: volume.name.lower(),
    "plugin": lambda volume: volume.plugin_id,
    "claims": lambda volume: len(volume.read_claims) + len(volume.write_claims),
    "capacity": lambda volume: volume.capacity or volume.requested_capacity_min,
    "changed": lambda volume: volume.modify_index,
    "created": lambda volume: volume.create_index,
}
"""These are the keys by which results can be sorted. None means the tables' own order, by namespace and ID."""

STUCK, FULL = "stuck", "full"
"""A search can also filter by these troubles. They aren't states, because counting them would slow every search."""
SAFETY: dict[str, Callable[[State, Volume], bool]] = {
    "two-copies": safety.has_two_copies,
    "lacks-copy": safety.lacks_a_current_copy,
    "not-replicated": lambda state, volume: state.replicas.of(volume) is None,
    "backed-up": lambda state, volume: safety.has_recent_backup(state, volume, time.time_ns()),
    "no-backup": lambda state, volume: not safety.has_recent_backup(state, volume, time.time_ns()),
}
"""These filters list the volumes that /v1/volumes/safety counts."""


class Wanted(Struct, frozen=True):
    """What a search asks for. A volume matches if it has all `terms`, and all bits of `states`."""

    query: VolumeQuery
    allocation_id: str = ""
    plugin: str = ""
    external_id: str = ""
    label: str = ""
    terms: Terms = Terms()
    states: int = 0
    access_mode: str = ""
    class_name: str = ""
    trouble: str = ""
    safety: str = ""
    sort: str = "id"
    reverse: bool = False
    size: int = 50
    offset: int = 0


class _Traits(Struct, frozen=True, eq=False):
    """The fields of a volume that filters and counts read. Most volumes share one such object with many others, and are
    counted by the object's identity. Two equal objects give the same result, and only cost time."""

    namespace: str
    plugin_id: str
    states: int
    capabilities: tuple[Capability, ...]


_shared = lru_cache(maxsize=1024)(_Traits)


def _traits(volume: Volume) -> _Traits:
    states = (IN_USE if volume.read_claims or volume.write_claims else 0) | (RELEASING if volume.past_claims else 0)
    return _shared(volume.namespace, volume.plugin_id, states or FREE, volume.requested_capabilities)


async def matching(
    blocks: list[Block],
    plugins: Mapping[str, Plugin],
    wanted: Wanted,
    namespaces: frozenset[str] | None,
    time_slice: TimeSlice,
    passes: Callable[[Volume], bool] | None = None,
) -> tuple[list[Volume], Counter[int]]:
    """Return the wanted page, and the number of matching volumes for each combination of states.

    `namespaces` are those to search, or None for all. The caller has already applied the filters for node and
    allocation. `passes` filters by things outside of the volumes' rows, which no column can hold.
    """

    @cache
    def states_of(traits: _Traits) -> int:
        """Return the states of volumes with these traits, or 0 if a filter excludes such volumes."""
        if (
            (namespaces is not None and traits.namespace not in namespaces)
            or not traits.plugin_id.startswith(wanted.query.plugin_id)
            or wanted.plugin not in ("", traits.plugin_id)
            or (
                wanted.access_mode
                and all(capability.access_mode != wanted.access_mode for capability in traits.capabilities)
            )
        ):
            return 0
        plugin = plugins.get(traits.plugin_id)
        is_well = plugin is not None and (plugin.schedulable or only_lists(plugin))
        return traits.states if is_well else traits.states | UNSCHEDULABLE

    counts: Counter[int] = Counter()
    best = _Best(wanted)
    for block in reversed(blocks) if best.backwards else blocks:
        await time_slice.share()
        first, last = block.rows[0].namespace, block.rows[-1].namespace
        if namespaces is not None and first == last and first not in namespaces:
            continue
        hits, column, taken = wanted.terms.hits(block), block.column(_traits), set()
        if wanted.label:
            hits = [hit and wanted.label in labels for hit, labels in zip(hits, block.column(labels_of), strict=True)]
        if passes is not None:
            hits = [hit and passes(volume) for hit, volume in zip(hits, block.rows, strict=True)]
        for traits, count in Counter(compress(column, hits)).items():
            if states := states_of(traits):
                counts[states] += count
                if states & wanted.states == wanted.states:
                    taken.add(traits)
        if taken and best.may_gain_from(block):
            best.add(block, [hit and traits in taken for hit, traits in zip(hits, column, strict=True)])
    return best.page(), counts


class _Best:
    """Collects the first matches in the wanted order, up to the end of the page. Matches that sort as equal stay in the
    order of their keys."""

    def __init__(self, wanted: Wanted) -> None:
        self._key, self._reverse = SORTS[wanted.sort], wanted.reverse
        self._offset, self._most = wanted.offset, wanted.offset + wanted.size
        self._found: list[tuple[Any, Volume]] = []
        self.backwards = self._key is None and wanted.reverse
        """True if the caller must pass the blocks in reverse order."""

    def may_gain_from(self, block: Block) -> bool:
        if len(self._found) < self._most:
            return True
        if self._key is None:
            return False
        values, worst = block.column(self._key), self._found[-1][0]
        return bool(max(values) > worst if self._reverse else min(values) < worst)

    def add(self, block: Block, chosen: list[bool]) -> None:
        if self._key is None:
            found = [(None, row) for row in compress(block.rows, chosen)]
            self._found += reversed(found) if self.backwards else found
        else:
            self._found += compress(zip(block.column(self._key), block.rows, strict=True), chosen)
            self._found.sort(key=itemgetter(0), reverse=self._reverse)
        del self._found[self._most :]

    def page(self) -> list[Volume]:
        return [row for _, row in self._found[self._offset :]]


# The part below declares the endpoint.


LARGEST_PAGE = 500
"""An answer has at most so many volumes."""
DEEPEST = 10_000
"""A page may begin at most at this position, because each answer has to sort all volumes before its page."""
MOST_NODES = 20
"""At most so many nodes are shown for a volume, because thousands may share it."""


class HolderView(View):
    """A node with a claim on a volume. Its name is empty for callers that may not read nodes."""

    id: str
    name: str


class FoundVolumeView(View):
    """A volume that a search has found.

    `HeldOn` lists the nodes that have claims. It is null, as is `Overview`, for a caller that may only list volumes.
    `AccessModes` are the modes in which the volume may be used. `Capacity` is the driver's figure if `CapacityKnown` is
    true, and otherwise the requested minimum. `OnlyListed` says that the volume's plugin is only registered.
    """

    access_mode: str
    access_modes: list[str]
    capacity: int
    capacity_known: bool
    controller_required: bool
    controllers_expected: int
    controllers_healthy: int
    create_index: int
    create_time: int
    external_id: str
    held_on: list[HolderView] | None
    id: str
    meta: Mapping[str, str]
    modify_index: int
    modify_time: int
    name: str
    namespace: str
    nodes_expected: int
    nodes_healthy: int
    only_listed: bool
    overview: OverviewView | None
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
    """The results of a search. `Total` counts them all, and `Volumes` has those of this page."""

    counts: CountsView
    total: int
    volumes: list[FoundVolumeView]


class FindVolumes:
    """The query of a search. It implements `Query`."""

    def __init__(
        self, wanted: Wanted, caller: http.HttpCaller, catalog: VolumeCatalog, registry: http.Registry
    ) -> None:
        self._registry, self._board, self._stored = registry, registry.usage, registry.storage
        self._catalog = catalog
        self._wanted = wanted
        self._caller = caller

    def topic(self, state: State) -> tuple[http.Topic, str]:
        return self._wanted.query, ""

    def changed_since(self, state: State, index: int) -> bool:
        return state.volumes_changed_since(self._wanted.query, index)

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        wanted, acl = self._wanted, self._caller.rights(state).acl
        namespace = wanted.query.namespace
        visible = http.visible_namespaces(state, acl, http.LIST_VOLUMES) if namespace is None else (namespace,)
        readable = http.visible_namespaces(state, acl, http.READ_VOLUME)
        passes = None
        if wanted.class_name or wanted.trouble or wanted.safety:
            passes = partial(self._passes, state)
            # Such a filter needs the right to read, because its result would reveal these facts to a caller that may
            # only list.
            if readable is not None:
                visible = tuple(name for name in readable if visible is None or name in visible)
        time_slice = TimeSlice()
        async with await self._candidates(state, time_slice) as blocks:
            plugins = state.plugin_rows()
            page, counts = await matching(
                blocks, plugins, wanted, None if visible is None else frozenset(visible), time_slice, passes
            )
        names = acl.allows_area("node", "read")
        volumes = []
        for volume in page:
            holders, overview = None, None
            if readable is None or volume.namespace in readable:
                nodes = sorted(claimed_nodes(volume) - {""})[:MOST_NODES]  # A named claim has no node.
                holders = [HolderView(id, row.name if names and (row := state.node(id)) else "") for id in nodes]
                overview = overview_of(state, self._board, self._stored, volume)
            volumes.append(_found(volume, plugins.get(volume.plugin_id), holders, overview))
            await time_slice.share()

        found = FoundVolumesView(
            counts=CountsView(
                all=sum(counts.values()),
                free=_having(counts, FREE),
                in_use=_having(counts, IN_USE),
                releasing=_having(counts, RELEASING),
                unschedulable=_having(counts, UNSCHEDULABLE),
            ),
            total=_having(counts, wanted.states),
            volumes=volumes,
        )
        return http.Reply(json=http.Json(encode(found)))

    def _passes(self, state: State, volume: Volume) -> bool:
        wanted = self._wanted
        if wanted.class_name and class_of(state, volume) != wanted.class_name:
            return False
        if wanted.safety and not SAFETY[wanted.safety](state, volume):
            return False
        if wanted.trouble == FULL:
            return (usage := usage_of(state, self._board, volume)) is not None and usage.nearly_full
        return wanted.trouble != STUCK or bool(why_stuck(state, volume))

    async def _candidates(self, state: State, time_slice: TimeSlice) -> AbstractAsyncContextManager[list[Block]]:
        """Return the volumes to search. If an allocation, a disk, a node or a trouble is wanted, indexes give
        its volumes. Otherwise these are all volumes."""
        query, allocation_id = self._wanted.query, self._wanted.allocation_id
        disk = self._wanted.external_id
        if allocation_id:
            claimed = (row for row in state.volumes_claimed_by(allocation_id) if disk in ("", row.external_id))
            return nullcontext(in_blocks(list(filter(query.matches, claimed))))
        if disk:
            first = state.first_on_disk(self._wanted.plugin, disk)
            names = [] if first is None else [first, *state.sharing_disk(first, state.volume_count())]
            return nullcontext(in_blocks(list(filter(query.matches, names))))
        if query.node_id:
            volumes, _, _ = await rows_of_one_moment(state, Page(query))
            return nullcontext(in_blocks(volumes))
        if self._wanted.trouble:
            await catch_up(self._registry)
            keys = (maybe_stuck if self._wanted.trouble == STUCK else attached)(self._registry.state)
            blocks, in_namespace = [], [key for key in keys if query.namespace in (None, key[0])]
            for some in batched(await in_order(in_namespace, itself), BLOCK, strict=False):
                blocks += in_blocks(rows(state, some))
                await time_slice.share()
            return nullcontext(blocks)
        return self._catalog.blocks(state, time_slice)


def _having(counts: Counter[int], states: int) -> int:
    return sum(count for combination, count in counts.items() if combination & states == states)


def _found(
    volume: Volume, plugin: Plugin | None, holders: list[HolderView] | None, overview: OverviewView | None
) -> FoundVolumeView:
    shown = plugin or Plugin(id=volume.plugin_id, provider=volume.provider)
    created, modified = dates(volume)
    return FoundVolumeView(
        access_mode=shown_modes(volume)[0],
        access_modes=list(dict.fromkeys(offered.access_mode for offered in volume.requested_capabilities)),
        capacity=volume.capacity or volume.requested_capacity_min,
        capacity_known=volume.capacity > 0,
        controller_required=shows_controller(shown),
        controllers_expected=shown.controllers_expected,
        controllers_healthy=shown.controllers_healthy,
        create_index=volume.create_index,
        create_time=created,
        external_id=volume.external_id,
        held_on=holders,
        id=volume.id,
        meta=volume.meta,
        modify_index=volume.modify_index,
        modify_time=modified,
        name=volume.name,
        namespace=volume.namespace,
        nodes_expected=shown.nodes_expected,
        nodes_healthy=shown.nodes_healthy,
        only_listed=only_lists(plugin),
        overview=overview,
        plugin_id=volume.plugin_id,
        provider=shown.provider,
        readers=len(volume.read_claims),
        releasing=len(volume.past_claims),
        schedulable=shown.schedulable,
        writers=len(volume.write_claims),
    )


def _find(call: http.Call) -> FindVolumes:
    query = call.query
    terms, size, offset = Terms.of(query.text(SEARCH.name)), query.per_page or 50, query.offset
    if query.text("external_id") and not query.text("plugin"):
        raise ApiError(400, "validation: external_id needs plugin too, because each plugin names its own disks")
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
        raise ApiError(400, f'validation: sort is "{http.printable(sort, 64)}"; expected one of {", ".join(SORTS)}')
    if (trouble := query.text("trouble")) not in ("", STUCK, FULL):
        raise ApiError(400, f'validation: trouble is "{http.printable(trouble, 64)}"; expected {STUCK} or {FULL}')
    if (how_safe := query.text("safety")) not in ("", *SAFETY):
        raise ApiError(400, f'validation: safety is "{http.printable(how_safe, 64)}"; expected {", ".join(SAFETY)}')
    return FindVolumes(
        Wanted(
            query=VolumeQuery(
                namespace=None if namespace == "*" else namespace,
                plugin_id=query.text("plugin_id"),
                node_id=query.text("node_id"),
            ),
            allocation_id=query.text("allocation_id"),
            plugin=query.text("plugin"),
            external_id=query.text("external_id"),
            label=query.text("label"),
            terms=terms,
            states=_states(query),
            access_mode=query.text("access_mode"),
            class_name=query.text("class"),
            trouble=trouble,
            safety=how_safe,
            sort=sort,
            reverse=query.reverse,
            size=size,
            offset=offset,
        ),
        call.caller,
        call.service.caches.of(VolumeCatalog),
        call.service.registry,
    )


def _states(query: http.Parameters) -> int:
    wanted = 0
    for state in filter(None, query.text("state").split(",")):
        if state not in STATES:
            raise ApiError(400, f'validation: state is "{http.printable(state, 64)}"; expected {", ".join(STATES)}')
        wanted |= STATES[state]
    return wanted


FIND = http.Read(
    route="GET /v1/volumes/find",
    name="findVolumes",
    need=http.Need(http.LIST_VOLUMES),
    summary="Find volumes by text and state, in any order, with counts",
    answer=FoundVolumesView,
    parameters=(
        http.NAMESPACE,
        SEARCH,
        http.Parameter("label", "Only volumes with exactly this label, written as NAME=VALUE."),
        http.Parameter(
            "state", "Only volumes in all of these states: in-use, free, releasing, unschedulable; with commas."
        ),
        http.Parameter("access_mode", "Only volumes that may be used in this mode."),
        http.Parameter("class", "Only volumes of this class."),
        http.Parameter("trouble", "Only volumes that are stuck on a node (stuck), or at least 90% full (full)."),
        http.Parameter("safety", f"Only volumes with such copies or recent backups: {', '.join(SAFETY)}."),
        PLUGIN_ID,
        http.Parameter("plugin", "Only volumes of the plugin with exactly this ID."),
        http.Parameter("external_id", "Only volumes of exactly this disk. It needs plugin too."),
        NODE_ID,
        http.Parameter("allocation_id", "Only volumes that this allocation claims."),
        http.Parameter("sort", "id, name, plugin, claims, capacity, changed or created."),
        http.REVERSE,
        http.PER_PAGE,
        http.Parameter("offset", "How many rows to leave out before the first.", http.NUMBER),
        *http.BLOCKING,
    ),
    ask=_find,
)
