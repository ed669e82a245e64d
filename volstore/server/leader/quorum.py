"""Tells whether switching a host off would leave the servers without a majority.

Small sites run their servers on the hosts that have the volumes. A fence that takes the quorum can't even record its
proof, so it would stop a running service and start it nowhere. The state doesn't know where servers run. But a server
and a node agent each say which machine they are on, and this module compares that.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping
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


def quorum_brake(state: State, node_id: str, servers: Iterable[ServerView]) -> str:
    """Why the host must stay on for the servers' sake; "" if it need not."""
    voters = [server for server in servers if server.voter]
    answering = [server for server in voters if server.answers]
    marks = _marks(state, node_id) & {mark for server in answering for mark in server.machine}
    if marks:  # a mark that other nodes have too, such as the name "localhost", tells nothing about this one
        marks = marks.difference(*(_marks(state, id) for id in state.attachments.hosts.rows if id != node_id))
    lost = [server.name for server in answering if server.machine & marks]
    left = len(answering) - len(lost)
    if not lost or 2 * left > len(voters):
        return ""
    away = ", ".join(server.name for server in voters if not server.answers)
    advice = f"bring back {away}" if away else "run three servers on three hosts"
    return f"it runs the server {lost[0]}, without which only {left} of {len(voters)} servers would be left: {advice}"
