"""Which process runs which test: some wait for most of their time, the others only compute.

Beside tests that wake often, a computation takes half as much time again. So the tests that wait come first, and only
one process computes beside clusters and browsers, to fill their gaps; two do beside the rest. At last one process more
than there are cores computes, and the others end.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Sequence

CORES = os.cpu_count() or 1
_BUSY = ("ui/", "process/", "drill/")
_WAITING = (
    *_BUSY, "deploy/", "test_guides", "cluster/node/", "cluster/net/", "node/test_", "places/",
    "http/server/test_plain_requests", "http/json/test_large_bodies", "http/server/test_connections",
    "http/server/test_server", "http/server/test_blocking", "http/test_recordings", "agent/", "client/", "cli/",
)  # fmt: skip
_COMPUTING = ("simulation/", "node/simulation/", "http/server/test_fuzz", "http/", "core/")
"""Both begin with the longest tests, which would otherwise run alone at the end. Tests without a place here compute."""


def place(test_id: str) -> int:
    """Where a test belongs in the order."""
    name, prefixes = test_id.removeprefix("tests/"), _WAITING + _COMPUTING
    return next((n for n, prefix in enumerate(prefixes) if name.startswith(prefix)), len(prefixes))


class Lanes:
    """Gives out tests, by their numbers, to the processes 0 to `processes` - 1. `tests` are IDs, each with the name of
    its group or with "". One process gets all of a group."""

    def __init__(self, tests: Sequence[tuple[str, str]], processes: int) -> None:
        groups: dict[str | int, list[int]] = {}
        for number, (_, group) in enumerate(tests):
            groups.setdefault(group or number, []).append(number)
        self._places = [place(test_id) for test_id, _ in tests]
        self._computing, self._waiting = deque[list[int]](), deque[list[int]]()
        for numbers in sorted(groups.values(), key=len, reverse=True):
            (self._waiting if self._places[numbers[0]] < len(_WAITING) else self._computing).append(numbers)
        self._processes = processes
        self._staying: set[int] = set()

    def take(self, process: int) -> list[int]:
        """The next test or group of a process. It ends if it gets none."""
        if self._waiting:
            fillers = 1 if self._places[self._waiting[0][0]] < len(_BUSY) else 2
            computes = process >= max(self._processes - fillers, 1)
            return (self._computing if computes and self._computing else self._waiting).popleft()
        if len(self._staying) <= CORES:  # those that are free first
            self._staying.add(process)
        return self._computing.popleft() if self._computing and process in self._staying else []
