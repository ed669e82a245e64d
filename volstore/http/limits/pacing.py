"""Spreads wake-ups that aren't urgent over time, with a token bucket. All methods belong to one event loop."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

Cause = TypeVar("Cause")
Item = TypeVar("Item")

PER_SECOND = 100
BURST = 200
_EVERY = 0.02
"""Seconds between two steps while wake-ups are owed."""


class Pacer(Generic[Cause, Item]):
    """`items_of` lists the items that a cause concerns. `wake` wakes one, and returns how many waiters it had.

    It works in rounds. Causes that come during a round wait for the next one, and count once there.
    """

    def __init__(self, items_of: Callable[[Cause], Iterable[Item]], wake: Callable[[Item], int]) -> None:
        self._items_of = items_of
        self._wake = wake
        self._causes: dict[Cause, None] = {}
        self._round: deque[Item] = deque()
        self._tokens = float(BURST)
        self._filled_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def owe(self, cause: Cause) -> None:
        """Wake the items of `cause`: at once as far as the bucket allows, the others later."""
        self._causes[cause] = None
        if self._timer is None:
            self._step()

    def defers(self, cause: Cause) -> bool:
        """Take a token for an answer that needs no wake-up. Without one, return True and owe `cause` later."""
        self._fill()
        if self._timer is None and self._tokens >= 1:
            self._tokens -= 1
            return False
        self._causes[cause] = None
        self._plan()
        return True

    def clear(self) -> None:
        """Owe nothing any more: everybody was woken."""
        self._causes.clear()
        self._round.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fill(self) -> None:
        now = asyncio.get_running_loop().time()
        self._tokens = min(BURST, self._tokens + (now - self._filled_at) * PER_SECOND)
        self._filled_at = now

    def _step(self) -> None:
        self._timer = None
        self._fill()
        while self._tokens >= 1 and (self._round or self._causes):
            if self._round:
                self._tokens -= self._wake(self._round.popleft())
            else:
                causes, self._causes = self._causes, {}
                self._round.extend(dict.fromkeys(item for cause in causes for item in self._items_of(cause)))
        self._plan()

    def _plan(self) -> None:
        if self._timer is None and (self._round or self._causes):
            self._timer = asyncio.get_running_loop().call_later(_EVERY, self._step)
