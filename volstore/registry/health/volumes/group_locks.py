"""Words what people are told about the locks of volume groups: whom a ticket waits for, and which locks are stuck."""

from collections.abc import Iterator

from volstore.registry.core.group_locks import granting
from volstore.registry.core.group_locks.rows import Ticket
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.state import State
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare
from volstore.registry.health.wording import absence, for_people

LOCK_STUCK = declare("turn-stuck", PROBLEM, "A host doesn't finish its change of a shared volume group.", IN_TEXT)
LONG_MINUTES = 2
"""After this many minutes, a group's lock is reported as stuck.

A host holds the lock for seconds, unless it fills a large volume with zeros.
"""
_MINUTE = 60 * 10**9


def obstacle(state: State, ticket: Ticket) -> str:
    """Return why a ticket isn't granted yet, or "" if it is granted."""
    if ticket.granted:
        return ""
    if holders := holders_of(state, ticket.group):
        return f"node {node_name(state, holders[0].node_id)} has the turn"
    return for_people(state, granting.unknown_holder(state))


def of_group_locks(state: State, now: int) -> Iterator[Problem]:
    """Yield a problem for each lock that is stuck. `now` is a date, in nanoseconds since 1970."""
    for ticket in state.tickets:
        if ticket.granted and (text := _why_stuck(state, ticket, now)):
            yield Problem(LOCK_STUCK, text, ticket.node_id)


def _why_stuck(state: State, ticket: Ticket, now: int) -> str:
    node, name = state.node(ticket.node_id), node_name(state, ticket.node_id)
    effect = "no volume of that group can be created, grown or deleted"
    if node is None or node.status == "down":
        silent = absence(state, ticket.node_id)
        return f"node {name} {silent} and has the turn to change volume group {ticket.group_name}, so {effect}"
    # A date far in the future counts as old too, because a wrong clock must not hide the problem.
    minutes = abs(now - ticket.since) // _MINUTE
    if minutes < LONG_MINUTES:
        return ""
    return (
        f"node {name} has had the turn to change volume group {ticket.group_name} for {minutes} minutes, and meanwhile "
        f"{effect} elsewhere: if blkdiscard runs there, it is erasing a large volume, and the turn ends by itself; "
        "otherwise restore that host's way to the storage, or reboot the host"
    )


def holders_of(state: State, group: str) -> list[Ticket]:
    """Return the granted tickets of a group. There can be several only after a recovery, and then at most one of them
    is really in use."""
    return [ticket for ticket in state.tickets if ticket.group == group and ticket.granted]
