"""Which process runs which test: some wait for most of their time, the others only compute.

In the order of their folders, all processes would wait at the same time. So one process for each core prefers tests
that compute, and the others prefer those that wait.
"""

from __future__ import annotations

import os
from collections import deque
from functools import cached_property
from typing import Any

from xdist.scheduler import LoadGroupScheduling  # type: ignore[import-untyped]

CORES = os.cpu_count() or 1
_WAITING = (
    "process/", "drill/", "ui/", "deploy/", "test_guides", "node/test_", "cluster/node/", "cluster/net/", "places/",
    "agent/", "client/", "cli/",
)  # fmt: skip
_COMPUTING = ("simulation/", "node/simulation/", "http/server/test_fuzz", "http/", "core/")
"""Both begin with the longest tests, which would otherwise run alone at the end. Tests without a place here compute."""


def place(test_id: str) -> int:
    """Where a test belongs in the order."""
    name, prefixes = test_id.removeprefix("tests/"), _WAITING + _COMPUTING
    return next((n for n, prefix in enumerate(prefixes) if name.startswith(prefix)), len(prefixes))


class Lanes(LoadGroupScheduling):  # type: ignore[misc]  # xdist has no types
    """`--dist loadgroup` with two queues. A process whose queue is empty takes from the other one."""

    @cached_property
    def _lanes(self) -> tuple[deque[str], deque[str]]:
        """The groups and single tests that compute, and those that wait."""
        lanes = deque[str](), deque[str]()
        for scope, tests in self.workqueue.items():
            lanes[place(next(iter(tests))) < len(_WAITING)].append(scope)
        return lanes

    def _assign_work_unit(self, node: Any) -> None:
        computing, waiting = self._lanes
        # The tests of a crashed process come back to xdist's queue only.
        if lane := (computing or waiting) if self.nodes.index(node) < CORES else (waiting or computing):
            self.workqueue.move_to_end(lane.popleft(), last=False)
        # After each test, xdist would search all that the process has finished.
        assigned = self.assigned_work[node]
        self.assigned_work[node] = {scope: tests for scope, tests in assigned.items() if not all(tests.values())}
        super()._assign_work_unit(node)
