"""Tells the owner, and the refused machine, that two machines have the identity of one node."""

from collections.abc import Iterable, Iterator

from volstore.protocol.boots import REMINDER_SECONDS
from volstore.registry.core.nodes.boot_rows import NodeBoots, OtherBoot
from volstore.registry.core.nodes.boots import may_write_unheard
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.state import State
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare
from volstore.registry.health.wording import fence_command, unfence_command

NODE_CLONED = declare(
    "node-cloned", PROBLEM, "A second machine, such as a clone or a restored image, has a node's identity.", IN_TEXT
)
UNNAMED = "unnamed"
"""This stands for the boot of a node agent that names none."""
_GONE_AFTER = 3 * REMINDER_SECONDS * 1e9
"""A machine that wasn't heard for so many nanoseconds is taken to be off."""


def why_refused(state: State, row: NodeBoots, boot_id: str) -> str:
    """Explain to a refused machine why it gets no work."""
    name, own = node_name(state, row.node_id), row.other(boot_id)
    if own is not None and own.address == row.address:
        return (
            f"the servers take another boot at {row.address} for node {name}, so this boot gets no volumes. If this "
            "machine was reverted to a snapshot, reboot it. If this machine is a clone, switch it off"
        )
    return (
        f"the servers take the machine at {row.address} for node {name}, so this machine gets no volumes. If this "
        "machine is a clone, switch it off, or run `volstore setup remove` here. To keep this machine instead, switch "
        "the other machine off, and reboot this machine"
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
        name, elsewhere = node_name(state, row.node_id), [other for other in running if other.address != row.address]
        if text := _refused(row, elsewhere) or _waiting(state, row, elsewhere):
            yield Problem(NODE_CLONED, f"two machines say that they are node {name}: {text}", row.node_id)
        elif text := _at_one_address(row, running):
            yield Problem(NODE_CLONED, f"two boots say that they are node {name}: {text}", row.node_id)


def _addresses(boots: Iterable[OtherBoot]) -> str:
    return " and ".join(sorted({boot.address for boot in boots}))


def _refused(row: NodeBoots, running: list[OtherBoot]) -> str:
    if not (others := _addresses(other for other in running if not other.question)):
        return ""
    leave, renew = "run `volstore setup remove`", "reboot"
    if any(other.id == UNNAMED for other in running):
        # Release 0.7 doesn't know that it runs in a clone, and would remove the original's server from the cluster.
        leave, renew = "disconnect it from the network and run `volstore setup remove --force`", "upgrade"
    return (
        f"the servers keep the machine at {row.address}, and give no volumes to the machine at {others}. Switch the "
        f"machine at {others} off, or {leave} there. To keep that machine instead, switch the machine at {row.address} "
        f"off, and {renew} the machine at {others}"
    )


def _at_one_address(row: NodeBoots, running: list[OtherBoot]) -> str:
    """The admitted boot has usually ended, because its machine has gone back to an earlier state."""
    if not (refused := {other.id for other in running if not other.question}):
        return ""
    if UNNAMED in refused:
        cure = "If that host was restored from an image of 0.7, upgrade that host"
    else:
        cure = "If that host was reverted to a snapshot from before its last boot, run `systemctl reboot` there"
    return (
        f"both have the address {row.address}, and the servers give no volumes to one of them. {cure}. If two machines "
        "have that address, switch the clone off"
    )


def _waiting(state: State, row: NodeBoots, running: list[OtherBoot]) -> str:
    """Any other wait ends by itself within seconds."""
    if not running or not may_write_unheard(state, row.node_id):
        return ""
    return (
        f"the machine at {_addresses(running)} gets no volumes, because the machine at {row.address} may still write "
        "to them. The node agent there was stopped, so the servers can't ask it. If that machine still runs, start its "
        f"node agent. If the host has only got a new address, run `{fence_command(state, row.node_id)}`, and "
        f"`{unfence_command(state, row.node_id)}` once the node is ready. Then "
        "mount its volumes again"
    )
