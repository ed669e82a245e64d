"""The problems of hosts whose kernels may outlive their disks or their programs.

DRBD stays connected on such a host, so no standby takes its volumes over until the host is off or fenced.
"""

from collections.abc import Iterator, Sequence

from volstore.common.text import command_line
from volstore.protocol.replicas import CURRENT, RESETS
from volstore.registry.core.nodes.naming import host_name, node_argument
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.replicas import access
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare
from volstore.registry.health.storage.storages import Storage

SICK_HOLDER = declare("sick-holder", PROBLEM, "A host that doesn't work keeps replicated volumes.", IN_TEXT)
NO_RESET = declare(
    "no-reset-on-failure",
    NOTICE,
    "A host with copies would keep its volumes if its root disk failed.",
    "Run `volstore setup node --reset-on-failure` on that host.",
)


def of_hosts(state: State, storages: Sequence[Storage]) -> Iterator[Problem]:
    for node_id in sorted(state.replicas.node_ids()):
        if (node := state.node(node_id)) is None:
            continue
        host = host_name(state, node_id)
        if reported(node).attributes.get(RESETS) == "false":
            text = f"node {host} doesn't reset itself when its root disk fails, so its services wouldn't fail over then"
            yield Problem(NO_RESET, text, node_id)
        yield from _of_holder(state, storages, node_id, _kept_by(state, node_id))


def of_volume(state: State, storages: Sequence[Storage], volume: Volume) -> Iterator[Problem]:
    if (row := state.replicas.of(volume)) is not None:
        for copy in row.pair.copies:
            if keeps(state, copy.node_id, row):
                yield from _of_holder(state, storages, copy.node_id, [row])


def _of_holder(
    state: State, storages: Sequence[Storage], node_id: str, kept: list[ReplicatedDisk]
) -> Iterator[Problem]:
    if why := next(filter(None, (_why_sick(state, storages, row, node_id) for row in kept)), ""):
        host = host_name(state, node_id)
        text = f"node {host} has a replicated volume that no other host can take over, although {why}"
        yield Problem(SICK_HOLDER, text + switching_off(state, node_id), node_id)


def switching_off(state: State, node_id: str) -> str:
    """Return the sentences that say how to take the replicated volumes from a host, or "" if it keeps none. A fence of
    a running host is safe only for replicated volumes."""
    if not (_kept_by(state, node_id) or _has_stopped_volume(state, node_id)):
        return ""
    text = f". If {host_name(state, node_id)} doesn't respond, or its root disk has failed, switch that host off"
    if any(state.replicas.get((row.plugin_id, row.external_id)) is None for row in state.attachments.on_node(node_id)):
        return text
    fence = command_line("node fence --force", node_argument(state, node_id))
    return f"{text}. If you can't switch it off, run `{fence}`"


def _kept_by(state: State, node_id: str) -> list[ReplicatedDisk]:
    return [row for row in state.replicas.on_node(node_id) if keeps(state, node_id, row)]


def _has_stopped_volume(state: State, node_id: str) -> bool:
    """Whether the node has given up a disk for a fault of its copy, but still has the volume. A node agent can do the
    first from its memory, while the unmount needs a root disk that works."""
    host = state.attachments.host(node_id)
    if host is None or host.fenced:
        return False
    for row in state.replicas.on_node(node_id):
        own, other = row.pair.sides(node_id)
        is_attached = state.attachments.get((*row.key, node_id)) is not None
        is_given_up = row.pair.owner != own.id and bool(access.fault_of(state, own))
        if is_attached and is_given_up and not access.weakness(state, row, other):
            return True
    return False


def keeps(state: State, node_id: str, row: ReplicatedDisk) -> bool:
    """Whether the node is the disk's owner, while the other copy could serve. That copy is connected, unless the owner
    has disconnected for the lack of its disk, and hasn't managed to let go."""
    host, (own, other) = state.attachments.host(node_id), row.pair.sides(node_id)
    if host is None or host.fenced or row.pair.owner != own.id:
        return False
    ours, seen = state.replicas.seen(own), state.replicas.seen(other)
    is_stuck = ours is not None and ours.frozen and ours.disk == "Diskless" and not access.is_gone(state, node_id)
    return seen is not None and (seen.connected or is_stuck) and not access.weakness(state, row, other)


def _why_sick(state: State, storages: Sequence[Storage], row: ReplicatedDisk, node_id: str) -> str:
    """DRBD notices only a disk that gives errors. The plugin's report also tells of a disk that hangs."""
    own, _ = row.pair.sides(node_id)
    if access.is_gone(state, node_id) or state.failover.agent_fails(node_id):
        return "its node agent doesn't work"
    if own.state != CURRENT or access.fault_of(state, own):
        return "its copy there doesn't work"
    pools = (one.measured for one in storages if (one.plugin_id, one.node_id) == (row.plugin_id, node_id))
    return "its storage has a fault" if any(said.is_current and said.report.faults for said in pools) else ""
