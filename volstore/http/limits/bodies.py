"""Limits the memory and the event loop's time for all request bodies together."""

from __future__ import annotations

import asyncio
import contextvars
import sys
import time
from collections import Counter
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TypeVar

from volstore.core.store.errors import ApiError
from volstore.http.json.reader import BODY_WEIGHT, weight_at_most
from volstore.http.limits.slices import next_slice
from volstore.http.limits.turns import SLICE, Turns

T = TypeVar("T")

QUICK = 2 * 1024
"""HCL up to this number of bytes is parsed in the loop. More is parsed in a thread."""
SMALL = 64 * 1024
"""Bodies up to this number of bytes may also use the share reserved for small ones."""
SMALL_SHARE = 4
"""This fraction (1/n) of the budget is reserved for small bodies."""
MUCH = 32 * 1024
"""Pieces received from a connection wait for a turn from this number of bytes on."""
MANY_LINES = 1000
"""With more line ends than this, a piece may be a body in tiny chunks, so it waits, too."""
FEW = 4 * 1024
"""Bytes of such a piece handled at a time."""

VALUE_BYTES = 24
"""Each value of a body counts as this many bytes more. A decoded value takes up to 250 bytes, however short its text.
With this, a request that waits for the log holds at most 8 times its share."""

PIECE_SECONDS = 0.0003
"""The estimated cost of a piece after its turn: its request takes it, and the next one is read."""
_SWITCH_SECONDS = 0.0001
_PARSER = "parser"
"""Takes turns as a caller of its own: a complete body frees its memory sooner if it doesn't wait behind pieces."""

_thread = ThreadPoolExecutor(1, "parser")


async def apart(work: Callable[[], T]) -> T:
    """Run Python code that can't be sliced in a thread, one at a time. Raises ApiError as `next_slice` does."""
    await next_slice()  # So one caller can't fill the thread's queue.
    in_context = partial(contextvars.copy_context().run, work)
    return await asyncio.get_running_loop().run_in_executor(_thread, _giving_way, in_context)


def _giving_way(work: Callable[[], T]) -> T:
    # After each system call the loop waits for the interpreter's lock: by default 5 ms for each busy thread.
    usual = sys.getswitchinterval()
    sys.setswitchinterval(_SWITCH_SECONDS)
    try:
        return work()
    finally:
        sys.setswitchinterval(usual)


class Bodies:
    """At most `most` bytes of bodies whose requests aren't answered yet. Belongs to one event loop."""

    def __init__(self, most: int, turns: Turns) -> None:
        self.most = most
        self._turns = turns
        self.held = 0
        self.of_callers: Counter[str] = Counter()
        self._one = asyncio.Lock()

    def share(self, caller: str) -> Share:
        """The share of one request, which returns it at its end."""
        return Share(self, caller)

    async def in_turns(self, work: Generator[None, None, T]) -> T:
        """Run `work` to its result, one at a time. Other tasks run when it yields."""
        async with self._one:
            while True:
                await self._turns.wait_again(_PARSER)
                until = time.perf_counter() + SLICE
                try:
                    next(work)
                    while time.perf_counter() < until:
                        next(work)
                except StopIteration as done:
                    result: T = done.value
                    return result


class Share:
    """One body's share of the budget."""

    __slots__ = ("_bodies", "_caller", "_length", "_weight", "size")

    def __init__(self, bodies: Bodies, caller: str) -> None:
        self._bodies = bodies
        self._caller = caller
        self.size = self._length = self._weight = 0

    def add(self, piece: bytes) -> None:
        """Count the next piece of the body, and its values. Raises as `grow` does, but never for the values of the only
        body: no later try would succeed."""
        self._length += len(piece)
        self._weight = min(self._weight + weight_at_most(piece) - 1, BODY_WEIGHT)
        alone = self._bodies.most - self._bodies.most // SMALL_SHARE
        self.grow(max(self._length, min(self._length + VALUE_BYTES * self._weight, alone)))

    def grow(self, size: int) -> None:
        """Grow the share to `size` bytes. Raises ApiError 503 if the budget is used up, and 429 if the caller's bodies
        would take more than half of it, or three quarters for a small one. A single body is allowed."""
        bodies = self._bodies
        others = bodies.of_callers[self._caller] - self.size
        if others and others + size > bodies.most // 2 + (bodies.most // SMALL_SHARE if size <= SMALL else 0):
            raise ApiError(
                429,
                f"your request bodies under way here hold {others + self.size} bytes, and others need room, too: send "
                "less at once",
                retry_after=1,
            )
        most = bodies.most if size <= SMALL else bodies.most - bodies.most // SMALL_SHARE
        held = bodies.held + size - self.size
        if held > most:
            raise ApiError(
                503,
                f"the request bodies under way here hold {bodies.held} of {most} bytes (max_bodies_bytes): try again, "
                "or send less at once",
                retry_after=1,
            )
        bodies.of_callers[self._caller] = others + size
        bodies.held, self.size = held, size

    def give_back(self) -> None:
        bodies = self._bodies
        bodies.held -= self.size
        bodies.of_callers[self._caller] -= self.size
        if not bodies.of_callers[self._caller]:
            del bodies.of_callers[self._caller]
        self.size = 0
