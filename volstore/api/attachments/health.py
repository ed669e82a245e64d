"""Reports the problems of volumes, nodes and plugins: as metrics, as texts for `operator health`, and for each volume.

The state machine finds most problems. Only flapping plugins are detected here, because that needs a clock and a memory
of the recent past, which the state doesn't have.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain, islice

from prometheus_client.core import Metric

from volstore.api.common.resource import immediate
from volstore.api.common.views import View
from volstore.api.operator.causes import dead_node_behind_all
from volstore.api.operator.metrics import counter, gauge, gauges
from volstore.core.acl.rights import Acl
from volstore.core.attachments.problems import (
    FAILURES,
    HOST_VOLUME_UNAVAILABLE,
    MOUNT_BROKEN,
    MOUNT_MISSING,
    NODE_DOWN,
    PLUGIN_FLAPS,
    PLUGIN_UNHEALTHY,
    STANDBYS_BLOCKED,
    UNMOUNT_STUCK,
    VOLUME_ABNORMAL,
    Problem,
    of_registry,
    of_volume,
)
from volstore.core.attachments.rows import STATES
from volstore.core.events import Event, NodeChanged
from volstore.core.failover.problems import FAILOVER_BLOCKED, FAILOVER_PAUSED, FENCE_DEVICE, of_failover
from volstore.core.failover.rows import OFF, RUNNING, WAITING
from volstore.core.lifecycle.problems import STORAGE_LEAKED
from volstore.core.nodes.rows import Fingerprint, Node
from volstore.core.refused.reading import START_REFUSED, of_refused_uses
from volstore.core.replicas import condition
from volstore.core.replicas import problems as of_copies
from volstore.core.schedules.consistency import SNAPSHOTS_INCONSISTENT
from volstore.core.schedules.running import SCHEDULE_FAILS
from volstore.core.standbys.automatic import SEVERAL_WRITERS
from volstore.core.standbys.problems import ADDRESS_SHARED, NO_STANDBY, SERVICE_DOWN, SERVICE_FAILING, STANDBY_UNFIT
from volstore.core.state import State
from volstore.core.usage.problems import STORAGE_NEARLY_FULL, STORAGE_UNMEASURED, of_storages, of_volumes_storage
from volstore.core.usage.storage_board import StorageBoard
from volstore.core.usage.storages import storages
from volstore.core.volume_backups.problems import (
    BACKUP_DAMAGED,
    BACKUP_EMPTY,
    BACKUP_FAILS,
    BACKUP_OLD,
    BACKUPS_INCONSISTENT,
)
from volstore.core.wording import for_people, host_name
from volstore.http import toolkit as http

WINDOW_SECONDS = 600.0
LOSSES = 3
"""A plugin that loses its health so many times within the window counts as flapping."""
MOST_SHOWN = 20
"""`operator health` lists at most so many problems of each kind."""
WARNINGS = (VOLUME_ABNORMAL, STORAGE_NEARLY_FULL, STORAGE_UNMEASURED, SNAPSHOTS_INCONSISTENT, of_copies.COPY_LEFT_OVER)
"""Problems of these kinds are only warnings, and don't fail the check of health. An abnormal volume is among them
because a driver may be wrong about a mount, as the driver hostpath always is."""
_MOST = 10_000
"""At most so many instances of plugins are remembered. Beyond that, the instance that was lost longest ago is
forgotten."""
_GAUGES = (
    (STORAGE_LEAKED, "storage_leaked", "Disks and snapshots that failed operations may have left behind"),
    (MOUNT_BROKEN, "host_mounts_broken", "Mounted volumes whose file systems don't work"),
    (MOUNT_MISSING, "host_mounts_missing", "Volumes that a running node has claimed but not mounted"),
    (START_REFUSED, "host_starts_refused", "Containers and mounts that can't start, as their volumes are refused"),
    (NODE_DOWN, "host_down_with_volumes", "Nodes that are down, still have volumes and aren't fenced"),
    (HOST_VOLUME_UNAVAILABLE, "host_volumes_unavailable", "Host volumes that their nodes have lost"),
    (VOLUME_ABNORMAL, "volumes_abnormal", "Mounted volumes in which their plugins report a fault"),
    (PLUGIN_UNHEALTHY, "plugins_unhealthy", "Plugins without a healthy node instance or needed controller"),
    (
        SCHEDULE_FAILS,
        "snapshot_schedules_failing",
        "Volumes whose snapshot schedule is failing or late",
    ),
)


class Flapping:
    """Detects plugins that keep losing their health, since this server started. `clock` is monotonic and counts
    seconds. `losses` is the total of all losses."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.losses = 0
        self._clock = clock
        self._lately: dict[tuple[str, str], deque[float]] = {}

    def follow(self, events: Iterable[Event]) -> None:
        for event in events:
            if isinstance(event, NodeChanged) and event.old is not None and event.new is not None:
                self._compare(event.old, event.new)

    def _compare(self, old: Node, new: Node) -> None:
        """Note the plugins that were healthy in the old node and are unhealthy in the new one. A plugin that is missing
        from a report doesn't count, because it was removed on purpose."""
        if old.controller_plugins is new.controller_plugins and old.node_plugins is new.node_plugins:
            return
        lost = _lost(old.node_plugins, new.node_plugins) | _lost(old.controller_plugins, new.controller_plugins)
        for plugin_id in sorted(lost):
            self.losses += 1
            # Move the entry to the end, so that the first entry is always the instance that was lost longest ago.
            times = self._lately.pop((new.id, plugin_id), None) or deque(maxlen=LOSSES)
            times.append(self._clock())
            self._lately[new.id, plugin_id] = times
            if len(self._lately) > _MOST:
                del self._lately[next(iter(self._lately))]

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each flapping plugin."""
        since = self._clock() - WINDOW_SECONDS
        for (node_id, plugin_id), times in self._lately.items():
            if len(times) == LOSSES and times[0] >= since:
                text = (
                    f"plugin {plugin_id} on node {node_id} comes and goes: it was lost {LOSSES} times within "
                    f"{WINDOW_SECONDS / 60:g} minutes"
                )
                yield Problem(PLUGIN_FLAPS, text, node_id, plugin_id)


def _lost(old: Mapping[str, Fingerprint], new: Mapping[str, Fingerprint]) -> set[str]:
    return {id for id, seen in new.items() if not seen.healthy and id in old and old[id].healthy}


def details(state: State, flapping: Flapping) -> list[Problem]:
    """List the problems for the operator, apart from those of storage."""
    flaps = (problem._replace(text=for_people(state, problem.text)) for problem in flapping.problems())
    return _limited(state, (*of_registry(state, time.time_ns()), *of_failover(state), *of_refused_uses(state), *flaps))


def storage_details(state: State, board: StorageBoard, acl: Acl) -> list[Problem]:
    """List the problems of storage. They name only the volumes that `acl` may read."""
    found = storages(board, state, time.monotonic())
    return _limited(state, of_storages(state, found, partial(acl.allows_one, http.READ_VOLUME)))


def _limited(state: State, found: Iterable[Problem]) -> list[Problem]:
    """Return at most MOST_SHOWN problems of each kind, so that many problems of one kind don't hide those of
    another."""
    counts, shown = Counter[str](), []
    omitted: dict[str, list[Problem]] = {}
    for problem in found:
        counts[problem.kind] += 1
        if counts[problem.kind] <= MOST_SHOWN:
            shown.append(problem)
        else:
            omitted.setdefault(problem.kind, []).append(problem)
    for kind, rest in omitted.items():
        text = f"more nodes have problems: {len(rest)} of the kind {kind} aren't listed"
        where = "see volstore volume status ID, and volstore node volumes NODE"
        shown.append(Problem(kind, f"{text}; {where}", dead_node_behind_all(state, rest)))
    return shown


def problems(state: State, flapping: Flapping) -> list[str]:
    """List only the texts of the problems that `details` finds."""
    return [problem.text for problem in details(state, flapping)]


def families(state: State, flapping: Flapping) -> Iterator[Metric]:
    """Yield the metrics. Those about node agents' work appear only once the cluster has a node agent."""
    counts = Counter(problem.kind for problem in of_registry(state, time.time_ns()))
    counts.update(problem.kind for problem in of_refused_uses(state))
    for kind, name, help in _GAUGES:
        yield gauge(name, help, counts[kind])
    attachments = state.attachments
    if not attachments.used:
        return
    yield gauge(
        "volume_backups_overdue", "Volumes whose last good backup is older than two periods", counts[BACKUP_OLD]
    )
    yield gauge("volume_backups_damaged", "Repositories of volumes' backups that are damaged", counts[BACKUP_DAMAGED])
    doubtful = counts[BACKUP_FAILS] + counts[BACKUP_EMPTY] + counts[BACKUPS_INCONSISTENT]
    yield gauge("volume_backups_doubtful", "Volumes whose last backup failed, is empty or is inconsistent", doubtful)
    down = counts[SERVICE_DOWN] + counts[STANDBYS_BLOCKED]
    yield gauge("services_down", "Services of volstore run that should run and don't", down)
    yield gauge("services_failing", "Services of volstore run that fail repeatedly", counts[SERVICE_FAILING])
    yield gauge("services_without_standby", "Volumes with automatic failover and no usable standby", counts[NO_STANDBY])
    by_state = dict.fromkeys(STATES, 0)
    for row in attachments.rows:
        by_state[row.state] += 1
    series = (((name,), count) for name, count in by_state.items())
    yield gauges("host_attachments", "Volumes that are on nodes, arriving there, or leaving", ("state",), series)
    for name, help, value in (
        ("host_teardowns_stuck", "Volumes that must leave a node and can't", counts[UNMOUNT_STUCK]),
        (
            "host_operations_failing",
            f"Calls to plugins that failed at least {FAILURES} times in a row",
            sum(call.failures >= FAILURES for call in attachments.calls),
        ),
        (
            "host_mounts_unexpected",
            "Mounts on nodes that the registry doesn't list",
            sum(len(host.unexpected) for host in attachments.hosts),
        ),
        ("host_fenced", "Nodes that are fenced", sum(host.fenced for host in attachments.hosts)),
    ):
        yield gauge(name, help, value)
    yield counter("host_plugin_losses", "Times that a plugin on a node became unhealthy", flapping.losses)
    yield from _failover_families(state, counts[SEVERAL_WRITERS] + counts[ADDRESS_SHARED] + counts[STANDBY_UNFIT])
    yield from _copy_families(state)


def _copy_families(state: State) -> Iterator[Metric]:
    volumes = of_copies.volumes_by_kind(state, time.time_ns())
    unusable = sum(volumes[kind] for kind in of_copies.UNUSABLE)
    yield gauge("volumes_one_copy", "Replicated volumes with only one good copy", volumes[of_copies.ONE_COPY])
    yield gauge("volumes_no_copy", "Replicated volumes that are frozen, split, or without a usable copy", unusable)
    stuck = volumes[of_copies.NEEDS_RESET] + volumes[of_copies.COPY_STUCK]
    yield gauge("volumes_copy_stuck", "Replicated volumes with a host that is stuck or needs a reset", stuck)
    by_state, least = Counter[tuple[str, str]](), dict[tuple[str], int]()
    for row in state.replicas:
        for one in condition.conditions(state, row):
            host = host_name(state, one.node_id)
            by_state[host, one.state] += 1
            if one.percent is not None:
                least[host,] = min(one.percent, least.get((host,), 100))
    yield gauges("copies", "Copies that are current, catching-up or away", ("node", "state"), sorted(by_state.items()))
    yield gauges("copies_percent", "The least progress of a copy that is catching up", ("node",), sorted(least.items()))


# The part below shows problems in the API, and serves the problems of a single volume.


MOST = 20
"""At most so many problems are listed for a volume."""


class ProblemView(View):
    """One problem. `Text` describes it for people, and `Kind` is a code for programs. The IDs name what the problem is
    about, and are empty where they don't apply."""

    kind: str
    namespace: str
    node_id: str
    plugin_id: str
    text: str
    volume_id: str


def problem_view(problem: Problem) -> ProblemView:
    return ProblemView(**problem._asdict())


def _problems(board: StorageBoard, namespace: str, id: str, state: State) -> list[ProblemView]:
    volume = state.volume(namespace, id)
    if volume is None:
        raise http.NotFound("volume not found")
    stored = of_volumes_storage(state, storages(board, state, time.monotonic()), volume)
    found = islice(chain(stored, of_volume(state, volume, time.time_ns())), MOST)
    return [problem_view(problem) for problem in found]


READ = http.Read(
    route="GET /v1/volume/csi/{id}/problems",
    name="readVolumeProblems",
    need=http.Need(http.READ_VOLUME),
    summary="What is wrong with a volume now: its mounts, its nodes, its plugin",
    answer=list[ProblemView],
    parameters=(http.NAMESPACE, *http.READS),
    statuses=(404,),
    ask=lambda call: immediate(
        partial(_problems, call.service.registry.storage, call.query.namespace, call.path_id("missing volume ID"))
    ),
    blocking=False,
)


# The part below makes the metrics of automatic failover.


_FAILOVER_PROBLEMS = (
    (FAILOVER_BLOCKED, "failover_blocked", "Nodes that are down with a waiting standby, and can't be fenced"),
    (FAILOVER_PAUSED, "failover_paused", "1 while failover is paused and a node has a fence device"),
    (FENCE_DEVICE, "failover_unfit", "Fence devices that wouldn't work, and other reasons why a failover would fail"),
)


def _failover_families(state: State, also_unfit: int) -> Iterator[Metric]:
    problems = Counter(problem.kind for problem in of_failover(state))
    problems[FENCE_DEVICE] += also_unfit
    for kind, name, help in _FAILOVER_PROBLEMS:
        yield gauge(name, help, problems[kind])
    present = Counter(fence.state for fence in state.failover.present())
    series = (((name,), present[name]) for name in (RUNNING, WAITING, OFF))
    yield gauges("failover_fences", "Automatic fences in progress", ("state",), series)
