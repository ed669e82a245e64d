"""Finds the servers that a recovery has left behind, and whose management tokens still work."""

from collections.abc import Iterator

from volstore.common.text import command_line, printable
from volstore.registry.core.restores.access import is_a_servers
from volstore.registry.core.state import State
from volstore.registry.health.alone import is_alone
from volstore.registry.health.nodes.dead_hosts import Host, replacing
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare
from volstore.registry.health.servers.status import ServerStatus

LOST_SERVERS = declare(
    "lost-servers", PROBLEM, "Servers that a recovery has left behind still have their management tokens.", IN_TEXT
)


def of_lost_servers(state: State, asked: ServerStatus | None) -> Iterator[Problem]:
    """A token from after the recovery doesn't count, because a joining server gets its token before it is a member."""
    loss = state.attachments.loss
    if asked is None or not asked.peers or asked.stopped_by or loss is None or not loss.recovered:
        return
    servers = {
        token.name.removeprefix("server ")
        for token in state.access.tokens
        if is_a_servers(token) and not token.expiration_time and token.create_index < loss.index
    }
    lost = servers - {peer.server.name for peer in asked.peers}
    lost -= {former.name for former in asked.former if former.answers}  # sites.py has the advice for those.
    # The host of a node that is down gets its one cure from dead_hosts.py, and that cure ends the token too.
    down = {node.name: node.id for node in state.nodes() if node.status == "down" and state.attachments.host(node.id)}
    for name in sorted(lost & down.keys()):
        yield Problem(
            LOST_SERVERS, printable(f"the management token of the lost server {name} still works"), down[name]
        )
    if not (names := sorted(lost - down.keys())):
        return
    remove = command_line("server remove", "NAME" if names[1:] else names[0])
    if is_alone(state):
        removals = " and ".join(f"`{command_line('server remove', name)}`" for name in names)
        cure = f"Run {removals}. For a fresh server, run `volstore setup token create --role server`"
    else:
        cure = (
            f"{replacing(state, [Host(name, '') for name in names])} That command also prints how fresh servers join. "
            f"For a host that still runs, use `{remove}` instead"
        )
    text = f"the recovery has left {' and '.join(names)} behind, with management tokens that still work. {cure}"
    yield Problem(LOST_SERVERS, printable(text))
