"""Groups the problems of health by their cause, so that a dead host reads as a single problem.

Each check reports what it sees, and many checks see a dead host: those of the other servers, of its volumes, and of its
services. A reader who gets these reports side by side looks for several faults. The grouping uses the IDs that problems
carry, never their sentences. No problem is left out: a problem without a known cause is listed by itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import asdict, replace

from volstore.api.common.views import View
from volstore.api.health.views import problem_view
from volstore.api.operator.health import silent_server
from volstore.common.text import command_line
from volstore.core.attachments.problems import PLUGIN_UNHEALTHY, STANDBYS_BLOCKED
from volstore.core.backups.restored import unchecked
from volstore.core.problem import NOTICE, PROBLEM, Problem
from volstore.core.replicas.access import damage
from volstore.core.replicas.problems import NO_COPY, ONE_COPY
from volstore.core.standbys.problems import NO_STANDBY
from volstore.core.standbys.rows import HOLDING
from volstore.core.state import State
from volstore.core.usage.problems import STORAGE_FAULT, STORAGE_FULL
from volstore.core.volume_backups.problems import BACKUP_FAILS, BACKUP_OLD
from volstore.core.wording import node_argument, node_name

HOST_DOWN, BACKUPS_FAIL = "host-down", "backups-fail"
_MOST_REPLACED = 3
"""If more hosts than this are down, each host's cure names only that host."""


class CauseView(View):
    """One thing to mend. `Effects` are the positions in `Details` of the problems that follow from it. The cause is
    either a problem of `Details` itself, or of the kind host-down or backups-fail. The other fields are those of a
    problem."""

    count: int
    cure: str
    effects: list[int]
    id: str
    kind: str
    namespace: str
    node_id: str
    plugin_id: str
    text: str
    volume_id: str
    weight: str


def causes_of(state: State, problems: Sequence[Problem]) -> list[CauseView]:
    """Group the problems, with dead hosts first."""
    down = {node.id for node in state.nodes() if node.status == "down"}
    down_by_name = {node_name(state, node_id): node_id for node_id in sorted(down)}
    hosts: dict[tuple[str, str], list[int]] = {}
    others: list[int] = []
    for position, problem in enumerate(problems):
        if server := silent_server(problem):
            hosts.setdefault((server, down_by_name.get(server, "")), []).append(position)
        elif node_id := _dead_node_behind(state, problem, down):
            hosts.setdefault((node_name(state, node_id), node_id), []).append(position)
        else:
            others.append(position)
    causes, replaceable = [], {host: word for host in sorted(hosts) if (word := _to_replace(state, *host))}
    for (name, node_id), effects in hosts.items():
        text = f"host {name} is down" if node_id else f"server {name} does not answer"
        heading = _heading(HOST_DOWN, f"{HOST_DOWN}/{name}", text, node_id, problems, effects)
        if (name, node_id) in replaceable:
            words = [replaceable[name, node_id]] if len(replaceable) > _MOST_REPLACED else list(replaceable.values())
            heading = replace(heading, cure=_replacing(state, words))
        causes.append(heading)
    # A target that is away or full fails the backup of every volume.
    backups = [position for position in others if problems[position].kind in (BACKUP_FAILS, BACKUP_OLD)]
    if len(backups) > 1:
        text = "several backups of volumes have failed or are late"
        causes.append(_heading(BACKUPS_FAIL, BACKUPS_FAIL, text, "", problems, backups))
        others = sorted(set(others) - set(backups))
    for cause, *effects in _by_failed_storage(state, problems, others):
        causes.append(_view(problems[cause], effects))
        others = [position for position in others if position not in (cause, *effects)]
    return causes + _by_plugin(problems, others)


def _to_replace(state: State, name: str, node_id: str) -> str:
    """Return the word by which `volstore node replace` names this silent host, or "" if that command isn't for it."""
    if node_id:
        return node_argument(state, node_id) if state.attachments.host(node_id) is not None else ""
    # The server has no node that is up. The leader forgets a node that has been down for long.
    return name if state.attachments.used and not state.node_rows.names[name] else ""


def _replacing(state: State, names: Sequence[str]) -> str:
    condition = f"If {' and '.join(names)} {'are' if names[1:] else 'is'} gone for good"
    if unchecked(state):
        command = command_line("node replace --hosts-checked", *names)
        return f"{condition}, and `volstore node status` lists every other host, run `{command}`."
    return f"{condition}, run `{command_line('node replace', *names)}`."


def _by_failed_storage(state: State, problems: Sequence[Problem], positions: list[int]) -> list[list[int]]:
    """Return the positions for each node whose storage has failed its copies. A problem of the storage comes first."""
    failed = {
        (copy.node_id, row.plugin_id) for row in state.replicas for copy in row.pair.copies if damage(state, copy)
    }
    groups: dict[str, list[int]] = {}
    for position in positions:  # Health lists the problems of storage before all others.
        problem = problems[position]
        is_of_storage = (problem.node_id, problem.plugin_id) in failed
        if problem.node_id in groups and (is_of_storage or problem.kind in (ONE_COPY, NO_COPY)):
            groups[problem.node_id].append(position)
        elif is_of_storage and problem.kind in (STORAGE_FAULT, STORAGE_FULL):
            groups[problem.node_id] = [position]
    return list(groups.values())


def _view(problem: Problem, effects: list[int]) -> CauseView:
    return CauseView(effects=effects, **asdict(problem_view(problem)))


def _heading(kind: str, id: str, text: str, node_id: str, problems: Sequence[Problem], effects: list[int]) -> CauseView:
    """Make a cause that no check finds by itself. Its effects have the cures, and give it its weight."""
    weight = NOTICE if all(problems[position].is_notice for position in effects) else PROBLEM
    return CauseView(
        count=1,
        cure="",
        effects=effects,
        id=id,
        kind=kind,
        namespace="",
        node_id=node_id,
        plugin_id="",
        text=text,
        volume_id="",
        weight=weight,
    )


def _by_plugin(problems: Sequence[Problem], positions: list[int]) -> list[CauseView]:
    """Group the problems at these positions by plugin. An unhealthy plugin counts as the cause of the other problems
    that name it."""
    unhealthy = {
        problems[position].plugin_id: _view(problems[position], [])
        for position in positions
        if problems[position].kind == PLUGIN_UNHEALTHY and problems[position].plugin_id
    }
    causes = list(unhealthy.values())
    for position in positions:
        problem = problems[position]
        if problem.plugin_id not in unhealthy:
            causes.append(_view(problem, []))
        elif problem.kind != PLUGIN_UNHEALTHY:
            unhealthy[problem.plugin_id].effects.append(position)
    return causes


def dead_node_behind_all(state: State, problems: Iterable[Problem]) -> str:
    """Return the ID of the one dead node that explains all these problems, or "" if there is none."""
    down = {node.id for node in state.nodes() if node.status == "down"}
    nodes = {_dead_node_behind(state, problem, down) for problem in problems}
    return nodes.pop() if len(nodes) == 1 else ""


def _dead_node_behind(state: State, problem: Problem, down: set[str]) -> str:
    """Return the ID of a node that is down and explains the problem, or "" if there is none."""
    for needed in _needed_nodes(state, problem) if down else ():
        nodes = set(needed)
        if nodes and nodes <= down:
            return min(nodes)
    return ""


def _needed_nodes(state: State, problem: Problem) -> Iterator[Iterable[str]]:
    """Yield groups of nodes. If all nodes of any group are down, that explains the problem."""
    yield [problem.node_id]
    if problem.kind in (NO_STANDBY, STANDBYS_BLOCKED):
        queue = state.standbys.of_volume(*state.standbys.queue_of((problem.namespace, problem.volume_id)))
        yield (standby.node_id for standby in queue if standby.state != HOLDING)
        # Only the hosts of its copies can stand by for a replicated volume.
        volume = state.volume(problem.namespace, problem.volume_id)
        if volume is not None and (row := state.replicas.of(volume)) is not None:
            yield from ([copy.node_id] for copy in row.pair.copies)
    if not problem.node_id and (volume := state.volume(problem.namespace, problem.volume_id)) is not None:
        yield (attachment.node_id for attachment in state.attachments.of_volume(volume.plugin_id, volume.external_id))
    if problem.kind == PLUGIN_UNHEALTHY:
        yield from state.instances.node_ids(problem.plugin_id)
