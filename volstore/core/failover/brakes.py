"""The brakes that the state can tell: they keep a fence from doing more harm than the failure that it answers.

Each function returns the reason in words, or "" if its brake doesn't hold. The leader adds the brakes that need its own
knowledge (server/leader/fencing.py). `now` is log time.
"""

from __future__ import annotations

from volstore.common.text import command_line
from volstore.core.failover.rows import OFF, SHUT_DOWN, STOPPED, CausedFence
from volstore.core.failover.rules import counted_hosts, too_many_silent
from volstore.core.state import State

_SECOND = 10**9
BOOT_TIME = 300 * _SECOND
"""What a host gets after a cold start. A server with much memory needs minutes to reach its boot loader."""
IN_A_ROW = 3600 * _SECOND
"""Fences count as in a row while they are younger than this."""
MOST_OF_ONE_HOST = 3

_RESUME = "if that was right, allow more with volstore operator failover resume"


def expected_hosts(state: State) -> list[str]:
    """The hosts that should be heard. Of the others it is known why they are silent."""
    return [id for id in counted_hosts(state) if state.failover.notes_of(id).agent not in (STOPPED, SHUT_DOWN)]


def is_down(state: State, node_id: str) -> bool:
    node = state.node(node_id)
    return node is not None and node.status == "down"


def many_silent(state: State) -> str:
    """The leader also counts silent hosts that aren't down yet."""
    hosts = expected_hosts(state)
    return too_many_silent(sum(is_down(state, id) for id in hosts), len(hosts))


def _in_a_row(state: State, now: int) -> list[CausedFence]:
    """The automatic fences that were confirmed lately, and since an operator last resumed failover."""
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
    """A fault that is rolled out host by host never makes many hosts silent at once, because each fence takes its host
    out of that count."""
    names = [fence.node_name or fence.node_id for fence in _in_a_row(state, now) if fence.state == OFF]
    if len(names) < max(1, (len(state.attachments.hosts) + 1) // 3):
        return ""
    return (
        f"fences have switched off as many hosts within an hour as they may, and these aren't back "
        f"({', '.join(names[:5])}): {_RESUME}"
    )


def often_switched_off(state: State, node_id: str, now: int) -> str:
    """Devices that switch their hosts on again could otherwise pass a service that kills its host round for ever."""
    count = sum(fence.node_id == node_id for fence in _in_a_row(state, now))
    return f"it was switched off {count} times within an hour: {_RESUME}" if count >= MOST_OF_ONE_HOST else ""


def may_be_booting(state: State, node_id: str, now: int) -> str:
    notes = state.failover.notes_of(node_id)
    if now >= notes.boot_until or notes.awaited_index < state.failover.pause.index:
        return ""
    return (
        f"other hosts have just started after an outage, so it gets {BOOT_TIME // (60 * _SECOND)} minutes to boot: "
        f"to fence it at once, run {command_line('node fence --power-off', node_id)}"
    )


def of_host(state: State, node_id: str, now: int) -> str:
    """The first of the brakes with a memory that keeps this host from being fenced automatically."""
    return (
        may_be_booting(state, node_id, now) or many_switched_off(state, now) or often_switched_off(state, node_id, now)
    )
