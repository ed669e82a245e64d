"""Which process runs which test: some wait for most of their time, the others only compute.

Beside tests that wake often, a computation takes half as much time again. So all processes begin with the tests of
clusters and browsers, which keep the cores busy. One process computes beside the other tests that wait. At last one
process for each core computes, and the others end.
"""

from __future__ import annotations

import os
from collections import deque
from functools import cached_property
from typing import Any

from xdist.scheduler import LoadGroupScheduling  # type: ignore[import-untyped]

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


class Lanes(LoadGroupScheduling):  # type: ignore[misc]  # xdist has no types
    """`--dist loadgroup` with two queues."""

    @cached_property
    def _lanes(self) -> tuple[deque[str], deque[str]]:
        """The groups and single tests that compute, and those that wait."""
        lanes = deque[str](), deque[str]()
        for scope, tests in self.workqueue.items():
            lanes[place(next(iter(tests))) < len(_WAITING)].append(scope)
        return lanes

    def _reschedule(self, node: Any) -> None:
        if self.workqueue and not self._lanes[1] and sum(not one.shutting_down for one in self.nodes) > CORES:
            # The processes with the least work left go on.
            running = sorted((one for one in self.nodes if not one.shutting_down), key=self._left)
            for one in running[CORES:]:
                one.shutdown()
        super()._reschedule(node)

    def _computes(self, node: Any) -> bool:
        """The last process does, once the busy tests are given out: the first ones got the longest groups."""
        waiting = self._lanes[1]
        return bool(waiting) and node is self.nodes[-1] and place(next(iter(self.workqueue[waiting[0]]))) >= len(_BUSY)

    def _left(self, node: Any) -> int:
        return int(self._pending_of(self.assigned_work[node]))

    def _assign_work_unit(self, node: Any) -> None:
        computing, waiting = self._lanes
        # The tests of a crashed process come back to xdist's queue only.
        if lane := (computing or waiting) if self._computes(node) else (waiting or computing):
            self.workqueue.move_to_end(lane.popleft(), last=False)
        # After each test, xdist would search all that the process has finished.
        assigned = self.assigned_work[node]
        self.assigned_work[node] = {scope: tests for scope, tests in assigned.items() if not all(tests.values())}
        super()._assign_work_unit(node)
