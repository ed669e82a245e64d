"""Finds the servers that run on a node's host, and the services whose failover would end together with those servers.

Nothing fails over without a majority of the servers. The state doesn't know where they run, so the core can't tell.
"""

from collections.abc import Iterable, Iterator, Sequence

from volstore.common.quorum import majority
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.standbys.queue import volumes_of
from volstore.registry.core.standbys.rows import HOLDING
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key
from volstore.registry.health.problem import NOTICE, Problem, declare, per_namespace
from volstore.registry.health.servers.status import ServerView

FEW_SERVERS = declare(
    "too-few-servers",
    NOTICE,
    "The servers' majority needs a service's host.",
    "Keep three servers running, on three hosts.",
)
NO_MAJORITY = "the servers would have no majority without its host"


def _marks(state: State, node_id: str) -> set[str]:
    """Return the marks of a node's host, for comparison with a server's `machine`."""
    node, host = state.node(node_id), state.attachments.host(node_id)
    if node is None or host is None:
        return set()
    return {node.name, host.boot_id, reported(node).attributes.get("unique.hostname", "")}


def running_on(state: State, node_id: str, servers: list[ServerView]) -> list[str]:
    """Return the names of the servers that run on the node's host."""
    marks = _marks(state, node_id) & {mark for server in servers for mark in server.machine}
    # A mark that other nodes have too, such as the name "localhost", doesn't identify this host.
    hosts = state.attachments.hosts.rows
    marks = {mark for mark in marks if not any(mark in _marks(state, id) for id in hosts if id != node_id)}
    return [server.name for server in servers if server.machine & marks]


def holds_the_majority(state: State, service: Key, servers: Sequence[ServerView]) -> bool:
    """Whether the servers would lose their majority if the service's host died now."""
    voters = [server for server in servers if server.voter]
    alive = [server for server in voters if server.status == "alive"]
    holder = next((row.node_id for row in state.standbys.of_volume(*service) if row.state == HOLDING), "")
    lost = running_on(state, holder, alive)
    return bool(lost) and len(alive) - len(lost) < majority(len(voters))


def with_too_few_servers(state: State, keys: Iterable[Key], servers: Sequence[ServerView]) -> Iterator[Problem]:
    def is_at_risk(key: Key) -> bool:
        service = state.standbys.queue_of(key)
        shall_fail_over = any(is_automatic(state, volume) for volume in volumes_of(state, service))
        return shall_fail_over and holds_the_majority(state, service, servers)

    return per_namespace(
        FEW_SERVERS,
        filter(is_at_risk, keys),
        f"the service on {{}} wouldn't fail over, because {NO_MAJORITY}",
        "the services on {} wouldn't fail over, because the servers would have no majority without their hosts",
    )
