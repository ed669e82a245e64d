"""Limits for one caller: requests and written bytes a second, and simultaneous blocking queries."""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable
from contextlib import ExitStack
from typing import NamedTuple

from volstore.core.store.errors import ApiError, Overloaded
from volstore.http.json.replies import Stream

MOST_BUCKETS = 20_000
"""The most callers whose rate is remembered. A forgotten one begins with a full bucket again."""
BURST_SECONDS = 2.0
"""The size of a bucket, in seconds of the rate: the requests that may come at once after a pause."""
WARNINGS_A_SECOND = 2.0
"""Warnings that one caller's requests add to this node's log, such as failed logins."""
WRITTEN_A_SECOND = 8 * 1024 * 1024
"""Bytes of request bodies that one token may write to the log in a second. For ordinary callers, the rows that they
have rewritten count, too (lanes.py)."""


class RequestRate:
    """A token bucket for each caller. It refills by `rate` a second and holds `burst` seconds of that. Rate 0: no
    limit. `clock` returns monotonic seconds. `what` names what is counted.
    """

    def __init__(
        self, rate: float, clock: Callable[[], float], what: str = "requests", *, burst: float = BURST_SECONDS
    ) -> None:
        self._rate = rate
        self._what = what
        self._size = max(1.0, rate * burst)
        self._clock = clock
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def take(self, caller: str, amount: float = 1.0) -> None:
        """Count `amount` for `caller`. Raises ApiError 429 with the seconds until it is allowed."""
        if seconds := self.wait_for(caller, amount):
            text = f"too many {self._what}: this node takes {self._rate:.10g} a second of each token"
            raise ApiError(429, text, retry_after=math.ceil(seconds))

    def wait_for(self, caller: str, amount: float = 1.0) -> float:
        """The seconds until `amount` is allowed; 0 if it is now, and then it is counted. If the bucket holds less than
        `amount`, a full one is enough, and a debt stays."""
        if not self._rate:
            return 0
        now = self._clock()
        left, then = self._buckets.pop(caller, (self._size, now))
        left = min(self._size, left + (now - then) * self._rate)
        needed = min(amount, self._size)
        if left < needed:
            self._buckets[caller] = left, now
            return (needed - left) / self._rate
        self._buckets[caller] = left - amount, now
        if len(self._buckets) > MOST_BUCKETS:
            self._buckets.popitem(last=False)
        return 0


class _Counted:
    __slots__ = ("_ends", "_stream")

    def __init__(self, stream: Stream, ends: ExitStack) -> None:
        self._stream = stream
        self._ends = ends

    async def read(self) -> bytes:
        return await self._stream.read()

    def close(self) -> None:
        self._ends.close()


class WaitersOfCallers:
    """Limits the waiting blocking queries and the streams of each caller to `most`. 0: no limit."""

    def __init__(self, most: int) -> None:
        self.most = most
        self._waiting: dict[str, int] = {}

    def stream(self, caller: str, stream: Stream) -> Stream:
        """Count a stream until it is closed. Closes it and raises Overloaded at the limit."""
        with ExitStack() as ends:
            ends.callback(stream.close)
            ends.enter_context(self.one(caller))
            return _Counted(stream, ends.pop_all())

    def one(self, caller: str) -> _Waiting:
        """Count one query until the end of the `with` block. Raises Overloaded at the limit."""
        if self.most and self._waiting.get(caller, 0) >= self.most:
            raise Overloaded(f"too many blocking queries: at most {self.most} of each token wait here at a time")
        return _Waiting(self._waiting, caller)


class _Waiting(NamedTuple):
    """A generator in its place would take several times the memory, for each waiter."""

    counts: dict[str, int]
    caller: str

    def __enter__(self) -> None:
        self.counts[self.caller] = self.counts.get(self.caller, 0) + 1

    def __exit__(self, *error: object) -> None:
        self.counts[self.caller] -= 1
        if not self.counts[self.caller]:
            del self.counts[self.caller]
