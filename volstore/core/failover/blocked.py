"""Says in words why a host isn't fenced, or wouldn't be. Health shows these texts (problems.py)."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.common.text import command_line
from volstore.core.failover import brakes, demand, devices, fencing
from volstore.core.failover.rows import BROKEN, STALLED, STOPPED
from volstore.core.failover.rules import automatic_on, can_execute, too_many_silent
from volstore.core.state import State
from volstore.core.wording import fence_advice


def is_due(state: State, node_id: str) -> bool:
    """Whether somebody waits for this host's fence."""
    if brakes.is_down(state, node_id) and demand.is_wanted(state, node_id):
        return True
    return bool(demand.sickness(state, node_id))


def why_not_fenced(state: State, node_id: str) -> str:
    """Why a fence that is due brings no proof; "" while its first attempt is under way."""
    fence, device = state.failover.fence_of(node_id), state.failover.devices.get(node_id)
    failure = f"attempts of {fence.id} fail: {fence.error}" if fence is not None and fence.error else ""
    if fence is not None and fence.lease_until and can_execute(state, fence.executor):
        return failure
    if fencing.has_cut(state, node_id) and not brakes.is_down(state, node_id):
        return failure
    if device is not None and (why := devices.unusable(state, device)):
        return f"its fence device isn't used: {why}"
    return (
        fencing.obstacle(state, node_id)
        or state.failover.notes_of(node_id).quorum_brake
        or brakes.many_silent(state)
        or brakes.of_host(state, node_id, state.log_time)
        or (devices.NO_RUNNER if device is not None and not devices.has_runner(state, device) else "")
        or failure
    )


def next_failure(state: State) -> Iterator[tuple[str, str]]:
    """Why the next host that fails wouldn't be fenced, with the node that is to blame."""
    hosts = brakes.expected_hosts(state)
    # Hosts that nothing waits for are never fenced, so they count as silent for as long as they are off.
    idle = sorted(id for id in hosts if brakes.is_down(state, id) and not demand.is_wanted(state, id))
    why = too_many_silent(len(idle) + 1, len(hosts))
    if why and any(not brakes.is_down(state, id) and automatic_on(state, id) for id in hosts):
        text = f"the next node that fails wouldn't be fenced: with it, {why}; node {idle[0]} counts"
        yield idle[0], text + fence_advice(state, idle[0], "; ")


def agent_problems(state: State) -> Iterator[tuple[str, str]]:
    """The node agents that have said that they do no work, by node."""
    for notes in state.failover.notes:
        id = notes.node_id
        host = state.attachments.host(id)
        if host is None or host.fenced:
            continue
        if notes.agent == BROKEN:
            yield id, f"the node agent of node {id} can't run: {notes.agent_problem}"
        elif notes.agent == STALLED and not brakes.is_down(state, id):
            advice = f"; to move its services: {command_line('node fence --power-off', id)}"
            yield id, f"the node agent of node {id} hangs, as it does when its host's own disk doesn't answer{advice}"
        elif notes.agent == STOPPED and brakes.is_down(state, id) and automatic_on(state, id):
            text = f"the node agent of node {id} was stopped, so its services fail over only if the host loses power"
            yield id, f"{text}: run systemctl start volstore-node there"
