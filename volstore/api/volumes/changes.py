"""The changes of a list of volumes since an index, for clients that keep a long list: only changes are sent.

A client first drops the removed volumes, then stores the changed ones, and has the present list. Some removed volumes
may not have been in the list. Applying the same changes twice does no harm.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable

from msgspec import Struct

from volstore.api.common.paging import SORTED, in_order
from volstore.api.common.views import View
from volstore.api.volumes.views import VolumeItem
from volstore.core.claims.counts import size
from volstore.core.nodes.rows import Plugin
from volstore.core.state import State
from volstore.core.store import tombstones
from volstore.core.store.errors import ApiError
from volstore.core.volumes.queries import VolumeQuery
from volstore.core.volumes.rows import Key, Volume
from volstore.http.limits.scheduler import next_slice

COMPARED = 10_000
"""Volumes checked before other tasks of the loop get a turn: about 2 ms of work."""


class RemovedView(View):
    id: str
    namespace: str


class ChangesView(View):
    """The answer to a request for changes only."""

    changed: list[VolumeItem]
    removed: list[RemovedView]


class Moved(Struct, frozen=True):
    """The changes as of one moment: the changed volumes of a list by key, their plugins' rows, and the keys of volumes
    that may have left the list."""

    volumes: list[Volume]
    plugins: dict[str, Plugin | None]
    removed: set[Key]


def check_known(state: State, since: int) -> None:
    """Raises ApiError 410 if removals after the index `since` are no longer known."""
    oldest = max(state.tombstones.floor, state.unbroken_since)
    if since < oldest:
        raise ApiError(410, f"changes are known from index {oldest} on, not from {since}: read the whole list again")


async def moved(state: State, query: VolumeQuery, visible: tuple[str, ...] | None, since: int) -> Moved:
    """`visible`: the namespaces that the list may show; None: all. Reads the tables before it first yields."""
    check_known(state, since)
    volumes = list(state.newest_volumes())
    plugins, touched = state.plugin_rows(), state.plugins_touched_since(since)
    gone = {(left.namespace, left.id) for left in state.tombstones.since(since) if left.kind == tombstones.VOLUME}

    def listed(volume: Volume) -> bool:
        return query.matches(volume) and (visible is None or volume.namespace in visible)

    removed = set()
    for namespace, id in gone:
        # Ignore the filters for plugin and node: the volume may have matched them when it was listed.
        fits = (query.namespace is None or namespace == query.namespace) and id.startswith(query.prefix)
        row = state.volume(namespace, id)
        if fits and (visible is None or namespace in visible) and (row is None or not listed(row)):
            removed.add((namespace, id))
    found: list[Volume] = []
    for start in range(0, len(volumes), COMPARED):
        if start:
            await next_slice()
        found += [
            volume
            for volume in volumes[start : start + COMPARED]
            if volume.touch_index > since or volume.plugin_id in touched
        ]
    found = await in_order(await picked_volumes(found, listed), lambda volume: (volume.namespace, volume.id))
    return Moved(found, defaultdict(lambda: None, plugins), removed)


async def picked_volumes(
    volumes: list[Volume], test: Callable[[Volume], bool], most: int = sys.maxsize
) -> list[Volume]:
    """The first `most` volumes that pass a test which may look at each claim, found in slices."""
    found, work = [], 0
    for volume in volumes:
        if work >= SORTED:
            await next_slice()
            work = 0
        work += 1 + size(volume)
        if test(volume):
            found.append(volume)
            if len(found) == most:
                break
    return found


async def left_out(volumes: list[Volume], passed: list[Volume]) -> list[Key]:
    """The keys of `volumes` that aren't among `passed`. Both are in the same order."""
    keys, place = [], 0
    for number, volume in enumerate(volumes, 1):
        if place < len(passed) and passed[place] is volume:
            place += 1
        else:
            keys.append((volume.namespace, volume.id))
        if not number % SORTED:
            await next_slice()
    return keys


def removed_items(keys: list[Key]) -> list[RemovedView]:
    return [RemovedView(id=id, namespace=namespace) for namespace, id in keys]
