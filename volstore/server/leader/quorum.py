"""Tells whether switching a host off would leave the servers without a majority.

Small sites run their servers on the hosts that have the volumes. A fence that takes the quorum can't even record its
proof, so it would stop a running service and start it nowhere. The state doesn't know where servers run. But a server
and a node agent each say which machine they are on, and this module compares that.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from volstore.core.nodes.rows import reported
from volstore.core.state import State
from volstore.http.server.registry import ServerView

ANSWERS_WITHIN = 3.0
"""Seconds after which a silent member counts as away. The connection to a machine without power lasts longer."""


def this_machine() -> dict[str, str]:
    """What a server tells the other members about its machine. A container has its host's boot ID."""
    facts = {"hostname": socket.gethostname()}
    with suppress(OSError):  # a server also runs on other systems than Linux
        facts["boot"] = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return facts


def machine_of(name: str, meta: Mapping[str, str]) -> frozenset[str]:
    """The marks by which a member's machine is recognised. Its name is the only one for a member of 0.2.0."""
    return frozenset(filter(None, (name, meta.get("hostname"), meta.get("boot"))))


def _marks(state: State, node_id: str) -> set[str]:
    node, host = state.node(node_id), state.attachments.host(node_id)
    if node is None or host is None:
        return set()
    return {node.name, host.boot_id, reported(node).attributes.get("unique.hostname", "")}


def _running_on(state: State, node_id: str, servers: list[ServerView]) -> list[str]:
    """The names of those servers that run on the node's host."""
    marks = _marks(state, node_id) & {mark for server in servers for mark in server.machine}
    if marks:  # a mark that other nodes have too, such as the name "localhost", tells nothing about this one
        marks = marks.difference(*(_marks(state, id) for id in state.attachments.hosts.rows if id != node_id))
    return [server.name for server in servers if server.machine & marks]


def quorum_brake(state: State, node_id: str, servers: Iterable[ServerView], switched: Collection[str] = ()) -> str:
    """Why the host must stay on for the servers' sake; "" if it need not. `switched`: the nodes whose hosts may just
    have been switched off, so that their servers only seem to answer."""
    voters = [server for server in servers if server.voter]
    gone = {name for id in switched if id != node_id for name in _running_on(state, id, voters)}
    answering = [server for server in voters if server.answers and server.name not in gone]
    lost = _running_on(state, node_id, answering)
    left = len(answering) - len(lost)
    if not lost or 2 * left > len(voters):
        return ""
    away = ", ".join(server.name for server in voters if server not in answering)
    advice = f"bring back {away}" if away else "run three servers on three hosts"
    return f"it runs the server {lost[0]}, without which only {left} of {len(voters)} servers would be left: {advice}"


class RecentAttempts:
    """Knows which hosts a fence may have switched off so recently that the leader hasn't missed their servers yet.
    Without it, the next fence would begin at once, and count on a server that has no power."""

    def __init__(self) -> None:
        self._seen: dict[str, tuple[int, float]] = {}
        """For each node with a fence: the index of the fence's last change, and when this leader first saw that."""

    def nodes(self, state: State, now: float) -> list[str]:
        fences, earlier = state.failover.present(), self._seen
        self._seen = {}
        for fence in fences:
            index, seen_at = earlier.get(fence.node_id, (0, now))
            self._seen[fence.node_id] = fence.modify_index, seen_at if index == fence.modify_index else now
        return [
            fence.node_id
            for fence in fences
            if fence.open_until or now <= self._seen[fence.node_id][1] + ANSWERS_WITHIN
        ]
