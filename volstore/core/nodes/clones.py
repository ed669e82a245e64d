"""Tells the owner, and the refused machine, that two machines have the identity of one node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from volstore.core.nodes.boot_rows import NodeBoots, OtherBoot
from volstore.core.nodes.boots import may_write_unheard
from volstore.core.problem import IN_TEXT, PROBLEM, Problem, declare
from volstore.core.state import State
from volstore.core.wording import node_name
from volstore.protocol.boots import REMINDER_SECONDS

NODE_CLONED = declare(
    "node-cloned", PROBLEM, "A second machine, such as a clone or a restored image, has a node's identity.", IN_TEXT
)
UNNAMED = "unnamed"
"""This stands for the boot of a node agent that names none."""
_GONE_AFTER = 3 * REMINDER_SECONDS * 1e9
"""A machine that wasn't heard for so many nanoseconds is taken to be off."""


def why_refused(state: State, row: NodeBoots) -> str:
    """Explain to a refused machine why it gets no work."""
    return (
        f"the servers take the machine at {row.address} for node {node_name(state, row.node_id)}, so this machine gets "
        "no volumes. If this machine is a clone, switch it off, or run `volstore setup remove` here. To keep this "
        "machine instead, switch the other machine off, and reboot this machine"
    )


def why_waiting(state: State, node_id: str) -> str:
    """Explain to a new boot why it has no work yet."""
    row, name = state.boots.get(node_id), node_name(state, node_id)
    if row is not None and may_write_unheard(state, node_id):
        return (
            f"the node agent of node {name} was stopped at {row.address}, and that machine may still write to the "
            "node's volumes: see `volstore operator health`"
        )
    return f"the servers are making sure that no other machine runs as node {name}"


def of_clones(state: State, now: int) -> Iterator[Problem]:
    for row in state.boots:
        running = [other for other in row.others if abs(now - other.heard_at) < _GONE_AFTER]
        if text := _refused(row, running) or _waiting(state, row, running):
            yield Problem(
                NODE_CLONED, f"two machines say that they are node {node_name(state, row.node_id)}: {text}", row.node_id
            )


def _addresses(boots: Iterable[OtherBoot]) -> str:
    return " and ".join(sorted({boot.address for boot in boots}))


def _refused(row: NodeBoots, running: list[OtherBoot]) -> str:
    if not (others := _addresses(other for other in running if not other.question)):
        return ""
    is_old = any(other.id == UNNAMED for other in running)
    return (
        f"the servers keep the machine at {row.address}, and give no volumes to the machine at {others}. Switch the "
        f"machine at {others} off, or run `volstore setup remove{' --force' if is_old else ''}` there. To keep that "
        f"machine instead, switch the machine at {row.address} off, and "
        f"{'upgrade volstore on' if is_old else 'reboot'} the machine at {others}"
    )


def _waiting(state: State, row: NodeBoots, running: list[OtherBoot]) -> str:
    """Any other wait ends by itself within seconds."""
    if not running or not may_write_unheard(state, row.node_id):
        return ""
    return (
        f"the machine at {_addresses(running)} gets no volumes, because the machine at {row.address} may still write "
        "to them. The node agent there was stopped, so the servers can't ask it. If the host has only got a new "
        "address, treat its earlier boot as a host that is off"
    )
