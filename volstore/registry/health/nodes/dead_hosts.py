"""Finds the problems that follow from a dead host, and words the one cure of that host.

Many checks see a dead host, and each would advise what suits its own feature. So no check says what to do with a dead
host. A problem that such a host explains only states a fact, and its kind's cure is withheld. Once the host has
returned or was replaced, the problems that remain show their own cures again, and so name the next step.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from volstore.common.text import command_line
from volstore.registry.core.nodes.naming import node_argument, node_name
from volstore.registry.core.restores.restored import unchecked
from volstore.registry.core.standbys.rows import HOLDING
from volstore.registry.core.state import State
from volstore.registry.health.nodes.problems import (
    NODE_OFF,
    NODE_SILENT,
    PLUGIN_UNHEALTHY,
    STANDBYS_BLOCKED,
    fence_helps,
    is_lost,
)
from volstore.registry.health.problem import KINDS, Problem
from volstore.registry.health.servers.problems import NO_LEADER, SERVER, silent_server
from volstore.registry.health.services.problems import NO_STANDBY
from volstore.registry.health.services.server_hosts import FEW_SERVERS
from volstore.registry.health.wording import fence_command, without_fence_advice

_MOST_REPLACED = 3
"""If more hosts than this are down, each host's cure names only that host."""


class Host(NamedTuple):
    """A host whose node is down, or whose server is silent. `node_id` is "" unless its node is down."""

    name: str
    node_id: str


def effects_of(state: State, problems: Sequence[Problem]) -> dict[Host, list[int]]:
    """Return the positions of the problems that each host explains. A notice states a risk that would be there with a
    living host too, so only the notices that are also warnings count."""
    down = {node.id for node in state.nodes() if node.status == "down"} if problems else set()
    down_by_name = {node_name(state, node_id): node_id for node_id in sorted(down)}
    hosts: dict[Host, list[int]] = {}
    for position, problem in enumerate(problems):
        if problem.is_notice and not KINDS[problem.kind].is_warning:
            continue
        if server := silent_server(problem):
            hosts.setdefault(Host(server, down_by_name.get(server, "")), []).append(position)
        elif node_id := _dead_node_behind(state, problem, down):
            hosts.setdefault(Host(node_name(state, node_id), node_id), []).append(position)
    return hosts


def cures_of(state: State, problems: Sequence[Problem], hosts: Mapping[Host, Sequence[int]]) -> dict[Host, str]:
    """Return the cure of each of these hosts that counts as dead. Hosts that are down together share their cure.

    The others are a scheduler's nodes, and servers whose hosts still run or have never been nodes. Without a leader no
    command for a host works, so the cures are empty, and the problem of the missing leader says what to do.
    """
    if any((problem.kind, problem.subject) == (SERVER, NO_LEADER) for problem in problems):
        return dict.fromkeys(hosts, "")
    dead = [host for host in sorted(hosts) if _is_replaceable(state, host)]
    idle = {host for host in dead if {problems[position].kind for position in hosts[host]} == {NODE_SILENT}}
    return {host: _cure(state, [host] if len(dead) > _MOST_REPLACED else dead, idle) for host in dead}


def as_facts(state: State, problems: Sequence[Problem]) -> list[Problem]:
    """Return the problems without any advice about dead hosts, for a reader who gets the hosts' cures as headings."""
    hosts = effects_of(state, problems)
    cures, found = cures_of(state, problems, hosts), list(problems)
    withheld, node_ids = {position for host in cures for position in hosts[host]}, {host.node_id for host in cures}
    if any(silent_server(problem) for problem in problems):  # That server's cure also ends this notice.
        withheld.update(position for position, problem in enumerate(problems) if problem.kind == FEW_SERVERS)
    for position, problem in enumerate(problems):
        # A problem may quote a stored refusal, which advises a fence.
        found[position] = problem._replace(text=without_fence_advice(state, problem.text, node_ids))
        if position in withheld:
            found[position] = found[position]._replace(given_cure="")
        elif problem.kind == NODE_OFF and problem.node_id not in node_ids:  # This host has no heading.
            host = Host(node_name(state, problem.node_id), problem.node_id)
            found[position] = problem._replace(given_cure=replacing(state, [host]))
        elif problem.kind == NODE_SILENT and problem.node_id:  # A scheduler's node can be neither fenced nor replaced.
            remove = command_line("node remove", node_argument(state, problem.node_id))
            cure = f"Start that node again. If it is gone for good, run `{remove}`."
            found[position] = found[position]._replace(given_cure=cure)
    return found


def with_cures(state: State, problems: Sequence[Problem]) -> list[Problem]:
    """Give each cure of dead hosts to the first problem that they explain, for a list that has no headings."""
    hosts, found = effects_of(state, problems), as_facts(state, problems)
    cures = cures_of(state, problems, hosts)
    for cure in set(cures.values()):
        first = min(hosts[host][0] for host in cures if cures[host] == cure)
        found[first] = found[first]._replace(given_cure=cure)
    return found


def _is_replaceable(state: State, host: Host) -> bool:
    if host.node_id:
        return state.attachments.host(host.node_id) is not None
    # The server has no node that is up. The leader forgets a node that has been down for long.
    return state.attachments.used and not state.node_rows.names[host.name]


def _word(state: State, host: Host) -> str:
    return node_argument(state, host.node_id) if host.node_id else host.name


def _cure(state: State, hosts: Sequence[Host], idle: set[Host]) -> str:
    """The `idle` hosts keep nothing, and only their silence is a problem."""
    stopped = [host for host in hosts if is_lost(state, host.node_id) and state.failover.agent_is_stopped(host.node_id)]
    sentences = [
        f"Run `systemctl start volstore-node` on {host.name}. Only if that host has gone off since, make sure that it "
        f"is off, and run `{fence_command(state, host.node_id)}`."
        for host in stopped
    ]
    if not (hosts := [host for host in hosts if host not in stopped]):
        return " ".join(sentences)
    sentences.append(f"Start {' and '.join(host.name for host in hosts)} again, or volstore's units there.")
    for host in hosts:
        word, lead = _word(state, host), f"If {host.name} shall stay off for a while"
        if host.node_id and fence_helps(state, host.node_id):
            sentences.append(f"{lead}, make sure that it is off, and run `{command_line('node fence', word)}`.")
        elif host in idle:
            sentences.append(f"{lead}, run `{command_line('node drain', word)}`.")
    return " ".join([*sentences, replacing(state, hosts)])


def replacing(state: State, hosts: Sequence[Host]) -> str:
    """Word the command for hosts that are gone for good."""
    words = [_word(state, host) for host in hosts]
    condition = f"If {' and '.join(words)} {'are' if words[1:] else 'is'} gone for good"
    if state.attachments.used and unchecked(state):
        command = command_line("node replace --hosts-checked", *words)
        return f"{condition}, and `volstore node status` lists every other host, run `{command}`."
    return f"{condition}, run `{command_line('node replace', *words)}`."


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
