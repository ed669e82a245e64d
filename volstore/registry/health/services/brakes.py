"""The brakes: rules that hold back a fence which is due, because it might do more harm than the failure did.

Without them, a broken switch or a bad setting that is rolled out could get a whole fleet of healthy hosts switched off.
Each brake returns its reason in words, or "" if it doesn't hold. `now` is always log time. These brakes need only the
state. The leader adds those that need its knowledge of heartbeats and servers (server/leader/fencing.py).
"""

from volstore.common.text import command_line
from volstore.registry.core.failover.host_commands import BOOT_TIME
from volstore.registry.core.failover.rows import OFF, SHUT_DOWN, STOPPED, CausedFence
from volstore.registry.core.state import State

_SECOND = 10**9
IN_A_ROW = 3600 * _SECOND
"""The brakes against fences in a row count the fences that are younger than this."""
MOST_OF_ONE_HOST = 3
"""How often one host may be switched off automatically within IN_A_ROW."""

_RESUME = "if that was right, allow more with volstore operator failover resume"


def expected_hosts(state: State) -> list[str]:
    """Return the hosts that should be sending heartbeats. The others are fenced, or their node agents have stopped in
    order."""
    return [id for id in counted_hosts(state) if state.failover.notes_of(id).agent not in (STOPPED, SHUT_DOWN)]


def is_down(state: State, node_id: str) -> bool:
    node = state.node(node_id)
    return node is not None and node.status == "down"


def many_silent(state: State) -> str:
    """Hold while more than a third of the hosts are down. The leader's own form of this brake also counts hosts that
    are silent but not marked as down yet."""
    hosts = expected_hosts(state)
    return too_many_silent(sum(is_down(state, id) for id in hosts), len(hosts))


def _in_a_row(state: State, now: int) -> list[CausedFence]:
    """Return the fences that switched a host off within IN_A_ROW, and since an operator last paused or resumed
    failover. Fences that an operator asked for don't count."""
    return [
        fence
        for fence in state.failover.fences
        if isinstance(fence, CausedFence)
        and fence.off_time
        and not fence.requested
        and now < fence.off_time + IN_A_ROW
        and fence.attempt_index > state.failover.pause.index
    ]


def many_switched_off(state: State, now: int) -> str:
    """Hold once fences have lately switched off about a third of the hosts, and those hosts aren't back.

    `many_silent` can't catch a fault that is rolled out host by host, because each fence takes its host out of that
    count.
    """
    names = [fence.node_name or fence.node_id for fence in _in_a_row(state, now) if fence.state == OFF]
    if len(names) < max(1, (len(state.attachments.hosts) + 1) // 3):
        return ""
    return (
        f"fences have switched off as many hosts within an hour as they may, and these aren't back "
        f"({', '.join(names[:5])}): {_RESUME}"
    )


def often_switched_off(state: State, node_id: str, now: int) -> str:
    """Hold once this host has lately been switched off MOST_OF_ONE_HOST times.

    If devices switch their hosts on again, a service that crashes its host could otherwise go round the hosts for ever.
    """
    count = sum(fence.node_id == node_id for fence in _in_a_row(state, now))
    return f"it was switched off {count} times within an hour: {_RESUME}" if count >= MOST_OF_ONE_HOST else ""


def may_be_booting(state: State, node_id: str, now: int) -> str:
    """Hold while the host may still be booting after a power cut. An operator ends that wait by resuming failover."""
    notes = state.failover.notes_of(node_id)
    if now >= notes.boot_until or notes.awaited_index < state.failover.pause.index:
        return ""
    return (
        f"other hosts have just started after an outage, so it gets {BOOT_TIME // (60 * _SECOND)} minutes to boot: "
        f"to fence it at once, run {command_line('node fence --power-off', node_id)}"
    )


def of_host(state: State, node_id: str, now: int) -> str:
    """Return the reason of the first brake that holds for this host because of a recent power cut or of recent
    fences."""
    return (
        may_be_booting(state, node_id, now) or many_switched_off(state, now) or often_switched_off(state, node_id, now)
    )


def counted_hosts(state: State) -> list[str]:
    """Return the IDs of the nodes that have a node agent and aren't fenced."""
    return [host.id for host in state.attachments.hosts if not host.fenced]


def too_many_silent(silent: int, hosts: int) -> str:
    """Return why no fence may begin while `silent` of `hosts` hosts are silent, or "" if one may.

    More than a third of the hosts rarely die at once. It is more likely that the network has failed.
    """
    if silent <= 1 or 3 * silent <= hosts:
        return ""
    return f"{silent} of {hosts} hosts are silent, which is more than a third"
