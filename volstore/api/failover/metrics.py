"""The metrics of automatic failover."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from prometheus_client.core import Metric

from volstore.api.operator.metrics import gauge, gauges
from volstore.core.failover.problems import FAILOVER_BLOCKED, FAILOVER_PAUSED, FENCE_DEVICE, of_failover
from volstore.core.failover.rows import OFF, RUNNING, WAITING
from volstore.core.state import State

_PROBLEMS = (
    (FAILOVER_BLOCKED, "failover_blocked", "Nodes that are down with a waiting standby, and can't be fenced"),
    (FAILOVER_PAUSED, "failover_paused", "1 while failover is paused and a node has a fence device"),
    (FENCE_DEVICE, "failover_unfit", "Fence devices that wouldn't work, and other reasons why a failover would fail"),
)


def families(state: State) -> Iterator[Metric]:
    problems = Counter(one.kind for one in of_failover(state))
    for kind, name, help in _PROBLEMS:
        yield gauge(name, help, problems[kind])
    present = Counter(fence.state for fence in state.failover.present())
    series = (((name,), present[name]) for name in (RUNNING, WAITING, OFF))
    yield gauges("failover_fences", "Automatic fences that haven't ended", ("state",), series)
