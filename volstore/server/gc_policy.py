"""Decides when Python's collector looks for cycles. The server pauses meanwhile.

By default, young objects are collected once they have *grown* by a threshold. A server in balance frees as many as it
makes, so that takes long. By then all its thousands of waiting queries are young, and the pause exceeds 100 ms. So a
clock collects them, while they are few.

Old objects are collected only if there may be much garbage among them. Those from the start are frozen, and rows are
mostly unknown to the collector (frozen.py). This counts objects, not bytes. So nothing large may ever hang on a cycle:
it could stay for hours.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Mapping
from typing import Any

EVERY = 0.25
"""Seconds between two collections of young objects."""
MOST_YOUNG = 10_000
"""Their growth at which they are collected at once."""
OLD_AFTER = 1_000_000
"""Their growth, added up over collections, after which the old ones may be collected."""
GROWTH = 1.25
"""They are, if the process has so many times the blocks of memory that it had after the last such collection."""
FREED_AT_ONCE = 10_000
"""Keys and rows of a replaced state that are freed in one turn of the loop."""
_PAUSE = 0.001
_NEVER = 1 << 30


def set_thresholds() -> None:
    """Freeze all present objects, and leave the old ones of the future to a `Collector`."""
    gc.freeze()
    gc.set_threshold(MOST_YOUNG, _NEVER, _NEVER)


class Collector:
    """Call `step` every EVERY seconds."""

    def __init__(self) -> None:
        self._grown = 0
        self._blocks = sys.getallocatedblocks()
        self._collections = _young_collections()

    def step(self) -> None:
        if unasked := _young_collections() - self._collections:
            self._grown += unasked * MOST_YOUNG
        else:
            self._grown += gc.get_count()[0]
            gc.collect(0)
        if self._grown >= OLD_AFTER:
            self._grown = 0
            if sys.getallocatedblocks() >= GROWTH * self._blocks:
                gc.collect()
                self._blocks = sys.getallocatedblocks()
        self._collections = _young_collections()


def _young_collections() -> int:
    return int(gc.get_stats()[0]["collections"])


def free_in_slices(tables: list[Mapping[Any, object]]) -> None:
    """Keep the tables' contents alive, and let go of them bit by bit: freeing a whole state at once would hold up the
    loop. The tables stay as they are, since running reads may still use them."""
    kept: list[object] = []

    def step() -> None:
        if tables:
            table = tables.pop()
            kept.extend(table)
            kept.extend(table.values())
        else:
            del kept[-FREED_AT_ONCE:]
        if tables or kept:
            loop.call_later(_PAUSE, step)

    loop = asyncio.get_running_loop()
    loop.call_later(_PAUSE, step)


def start() -> None:
    """Collect garbage for as long as the running loop runs."""
    loop, collector = asyncio.get_running_loop(), Collector()

    def step() -> None:
        loop.call_later(EVERY, step)
        collector.step()

    set_thresholds()
    step()
