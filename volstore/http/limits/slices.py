"""Answers that are made in slices, like long lists: each caller has a share of them, and each slice waits its turn.

Every answer gets its first slice. So a short or cached list never waits for a long one to end, and is never refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from volstore.core.store.errors import ApiError
from volstore.http.limits.turns import Turns

AT_WORK = 2
"""Long answers of one caller that are made at a time. More would end no sooner, and need memory for all."""
MOST = 100
"""Long answers of one caller that are made or wait for it."""


@dataclass(slots=True)
class _Share:
    answers: int = 0
    places: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(AT_WORK))


@dataclass(slots=True)
class _Answer:
    turns: Turns
    shares: dict[str, _Share]
    caller: str
    share: _Share | None = None
    has_place: bool = False

    async def next_slice(self) -> None:
        if self.share is None:
            share = self.shares.setdefault(self.caller, _Share())
            if share.answers >= MOST:
                raise ApiError(
                    429,
                    f"too many long lists or files: this node works on at most {MOST} of one caller at a time; send "
                    "fewer requests at once, or ask for pages (per_page)",
                    retry_after=1,
                )
            self.share = share
            share.answers += 1
            self.has_place = await share.places.acquire()
        await self.turns.wait_again(self.caller)

    def end(self) -> None:
        if self.share is not None:
            if self.has_place:
                self.share.places.release()
            self.share.answers -= 1
            if not self.share.answers:
                del self.shares[self.caller]


_answer: ContextVar[_Answer | None] = ContextVar("answer", default=None)


class Slices:
    """The shares of one server's callers."""

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._shares: dict[str, _Share] = {}

    @contextmanager
    def of(self, caller: str) -> Iterator[None]:
        """Count the slices of this task for `caller`."""
        answer = _Answer(self._turns, self._shares, caller)
        before = _answer.set(answer)
        try:
            yield
        finally:
            answer.end()
            _answer.reset(before)


async def next_slice() -> None:
    """Let other tasks run. Raises ApiError 429 if the request's caller has its share of long answers already."""
    answer = _answer.get()
    await (asyncio.sleep(0) if answer is None else answer.next_slice())
