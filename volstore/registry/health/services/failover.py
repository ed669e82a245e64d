"""The problems of failover for the health report: what holds up a failover now, and what would hold up the next one.

A failover that is blocked does nothing visible, and a broken fence device shows only when a host dies. Without these
texts, an operator would learn of either from an outage.
"""

from collections.abc import Iterator

from volstore.common.text import command_line
from volstore.registry.core.attachments.operations import attaches
from volstore.registry.core.failover import demand, devices, fencing
from volstore.registry.core.failover.fencing import paused
from volstore.registry.core.failover.rows import BROKEN, STALLED, STOPPED
from volstore.registry.core.failover.rules import can_execute, needing_a_fence
from volstore.registry.core.nodes.executors import can_call
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare
from volstore.registry.health.restores.paused import problem, refused_claims
from volstore.registry.health.services import brakes
from volstore.registry.health.services.brakes import counted_hosts, too_many_silent
from volstore.registry.health.services.fence_devices import device_problem
from volstore.registry.health.wording import for_people, power_off_advice, with_resume_flag

FAILOVER_PAUSED = declare(
    "failover-paused", PROBLEM, "Automatic failover is paused, or claims are refused after a restore.", IN_TEXT
)
FAILOVER_BLOCKED = declare("failover-blocked", PROBLEM, "Services wait for a fence that is held back.", IN_TEXT)
FENCE_DEVICE = declare(
    "fence-device", PROBLEM, "A host's fence device doesn't work, so that host couldn't be switched off.", IN_TEXT
)
DELETES_PAUSED = declare("deletes-paused", PROBLEM, "Pruning, the bin and clean-ups wait after a restore.", IN_TEXT)


def of_failover(state: State) -> Iterator[Problem]:
    """Yield all problems of failover."""
    if why := refused_claims(state):
        yield Problem(FAILOVER_PAUSED, why)
    elif (state.failover.devices or state.replicas) and (why := paused(state)):
        yield Problem(
            FAILOVER_PAUSED, with_resume_flag(state, f"failover is paused ({why}): volstore operator failover resume")
        )
    if text := problem(state):
        yield Problem(DELETES_PAUSED, text)
    for id in counted_hosts(state):
        volumes = needing_a_fence(state, id)
        if _is_due(state, id) and (why := _why_not_fenced(state, id)):
            text = f"node {id} isn't fenced, and its services wait: {why}"
            yield Problem(FAILOVER_BLOCKED, for_people(state, text), id)
        elif volumes and (why := _would_fail(state, id, volumes)):
            yield Problem(FENCE_DEVICE, for_people(state, f"node {id} {why}"), id)
    for id, text in (*_next_failure(state), *_agent_problems(state)):
        yield Problem(FENCE_DEVICE, for_people(state, text), id)
    for device in state.failover.devices:
        if why := device_problem(state, device):
            text = f"the fence device of node {device.node_id} wouldn't work: {why}"
            yield Problem(FENCE_DEVICE, for_people(state, text), device.node_id)


def would_be_fenced(state: State, node_id: str) -> bool:
    """Whether a fence would free the node's automatic volumes if its host died now."""
    device = state.failover.devices.get(node_id)
    return device is not None and not (
        device_problem(state, device)
        or _would_fail(state, node_id, needing_a_fence(state, node_id))
        or any(_next_failure(state))
        or brakes.many_switched_off(state, state.log_time)
        or brakes.often_switched_off(state, node_id, state.log_time)
    )


def _would_fail(state: State, node_id: str, volumes: list[Volume]) -> str:
    """Return why the node's automatic volumes couldn't fail over if it died, or "". The text continues "node X"."""
    if node_id not in state.failover.devices.rows:
        advice = command_line("node fence-device set", node_id)
        return f"has the automatic volume {volumes[0].id}, but no fence device: {advice} PROGRAM"
    for plugin_id in sorted({volume.plugin_id for volume in volumes}):
        others = (state.node(id) for id in state.instances.node_ids(plugin_id)[0] if id != node_id)
        if attaches(state, plugin_id) and not any(node and can_call(state, node, plugin_id) for node in others):
            return f"has automatic volumes that no other node could detach: run a controller of {plugin_id} on another"
    return ""


def _is_due(state: State, node_id: str) -> bool:
    """Whether something waits for this host to be fenced."""
    if brakes.is_down(state, node_id) and demand.is_wanted(state, node_id):
        return True
    return bool(demand.sickness(state, node_id))


def _why_not_fenced(state: State, node_id: str) -> str:
    """Return why a fence that is due has brought no proof. The text is "" while the first attempt is under way."""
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


def _next_failure(state: State) -> Iterator[tuple[str, str]]:
    """Yield a node and a text if so many hosts are down already that the next one to fail wouldn't be fenced. The node
    is one of those that are down."""
    hosts = brakes.expected_hosts(state)
    # A host that nothing waits for is never fenced, so it counts as silent for as long as it is off.
    idle = sorted(id for id in hosts if brakes.is_down(state, id) and not demand.is_wanted(state, id))
    why = too_many_silent(len(idle) + 1, len(hosts))
    if why and any(not brakes.is_down(state, id) and needing_a_fence(state, id) for id in hosts):
        text = f"the next node that fails wouldn't be fenced: with it, {why}; node {idle[0]} counts"
        yield idle[0], text


def _agent_problems(state: State) -> Iterator[tuple[str, str]]:
    """Yield a node and a text for each node agent that has said that it does no work."""
    for notes in state.failover.notes:
        id = notes.node_id
        host = state.attachments.host(id)
        if host is None or host.fenced:
            continue
        if notes.agent == BROKEN:
            yield id, f"the node agent of node {id} can't run: {notes.agent_problem}"
        elif notes.agent == STALLED and not brakes.is_down(state, id):
            advice = f"; to move its services, {power_off_advice(state, id)}"
            yield id, f"the node agent of node {id} hangs, as it does when its host's own disk doesn't answer{advice}"
        elif notes.agent == STOPPED and brakes.is_down(state, id) and needing_a_fence(state, id):
            text = f"the node agent of node {id} was stopped, so its services fail over only if the host loses power"
            yield id, f"{text}: run systemctl start volstore-node there"
