"""Picks a search's page out of blocks of volumes, and counts the matches by state.

Somebody waits for this at each letter. So no Python function is called for each volume: a search reads columns, and
decides once for all volumes with the same traits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from itertools import compress
from operator import itemgetter
from typing import Any

from msgspec import Struct

from volstore.core.model import Capability, Plugin, Volume
from volstore.core.queries import VolumeQuery
from volstore.http.endpoints.volume_catalog import Block, Turn, searched_text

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


class _Traits(Struct, frozen=True, eq=False):
    """The fields of a volume that filters and counts read. Most volumes share one object with many others, and are
    counted by its identity. Two equal objects only cost time."""

    namespace: str
    plugin_id: str
    states: int
    capabilities: tuple[Capability, ...]


_shared = lru_cache(maxsize=1024)(_Traits)


def _traits(volume: Volume) -> _Traits:
    states = (IN_USE if volume.read_claims or volume.write_claims else 0) | (RELEASING if volume.past_claims else 0)
    return _shared(volume.namespace, volume.plugin_id, states or FREE, volume.requested_capabilities)


async def matching(
    blocks: list[Block], plugins: Mapping[str, Plugin], wanted: Wanted, namespaces: frozenset[str] | None, turn: Turn
) -> tuple[list[Volume], Counter[int]]:
    """The page, and the number of volumes for each combination of states. `namespaces`: those to search; None: all.
    The caller has applied the filters for node and allocation."""

    @cache
    def states_of(traits: _Traits) -> int:
        """0 if a filter excludes such volumes."""
        if (
            (namespaces is not None and traits.namespace not in namespaces)
            or not traits.plugin_id.startswith(wanted.query.plugin_id)
            or (wanted.access_mode and all(one.access_mode != wanted.access_mode for one in traits.capabilities))
        ):
            return 0
        plugin = plugins.get(traits.plugin_id)
        return traits.states if plugin is not None and plugin.schedulable else traits.states | UNSCHEDULABLE

    counts: Counter[int] = Counter()
    best = _Best(wanted)
    for block in reversed(blocks) if best.backwards else blocks:
        await turn.share()
        first, last = block.rows[0].namespace, block.rows[-1].namespace
        if namespaces is not None and first == last and first not in namespaces:
            continue
        hits, column, taken = _hits(block, wanted.words), block.column(_traits), set()
        for traits, count in Counter(compress(column, hits)).items():
            if states := states_of(traits):
                counts[states] += count
                if states & wanted.states == wanted.states:
                    taken.add(traits)
        if taken and best.may_gain_from(block):
            best.add(block, [hit and traits in taken for hit, traits in zip(hits, column, strict=True)])
    return best.page(), counts


def _hits(block: Block, words: tuple[str, ...]) -> list[bool]:
    """For each row, whether it has all words."""
    if not words:
        return [True] * len(block.rows)
    texts, (first, *others) = block.column(searched_text), words
    hits = [first in text for text in texts]
    for word in others:
        hits = [hit and word in text for hit, text in zip(hits, texts, strict=True)]
    return hits


class _Best:
    """The first matches in the wanted order, up to the end of the page. Equal ones stay in the order of their keys."""

    def __init__(self, wanted: Wanted) -> None:
        self._key, self._reverse = SORTS[wanted.sort], wanted.reverse
        self._offset, self._most = wanted.offset, wanted.offset + wanted.size
        self._found: list[tuple[Any, Volume]] = []
        self.backwards = self._key is None and wanted.reverse
        """Whether the last block must come first."""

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
