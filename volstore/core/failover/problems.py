"""What keeps a failover from happening now, or would keep one from happening."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.common.text import command_line
from volstore.core.attachments.operations import attaches
from volstore.core.attachments.problems import Problem
from volstore.core.failover import blocked
from volstore.core.failover.devices import device_problem
from volstore.core.failover.rules import automatic_on, counted_hosts, paused
from volstore.core.nodes.executors import can_call
from volstore.core.state import State
from volstore.core.volumes.rows import Volume
from volstore.core.wording import fence_advice, for_people

FAILOVER_PAUSED, FAILOVER_BLOCKED, FENCE_DEVICE = "failover-paused", "failover-blocked", "fence-device"


def of_failover(state: State) -> Iterator[Problem]:
    if state.failover.devices and (why := paused(state)):
        yield Problem(FAILOVER_PAUSED, f"failover is paused ({why}): volstore operator failover resume")
    for id in counted_hosts(state):
        volumes = automatic_on(state, id)
        if volumes and blocked.is_due(state, id) and (why := blocked.why_not_fenced(state, id)):
            text = f"node {id} isn't fenced, and its services wait: {why}"
            yield Problem(FAILOVER_BLOCKED, for_people(state, text) + fence_advice(state, id, "; "), id)
        elif volumes and (why := _would_fail(state, id, volumes)):
            yield Problem(FENCE_DEVICE, for_people(state, f"node {id} {why}"), id)
    for id, text in (*blocked.next_failure(state), *blocked.agent_problems(state)):
        yield Problem(FENCE_DEVICE, for_people(state, text), id)
    for device in state.failover.devices:
        if why := device_problem(state, device):
            text = f"the fence device of node {device.node_id} wouldn't work: {why}"
            yield Problem(FENCE_DEVICE, for_people(state, text), device.node_id)


def _would_fail(state: State, node_id: str, volumes: list[Volume]) -> str:
    if node_id not in state.failover.devices.rows:
        advice = command_line("node fence-device set", node_id)
        return f"has the automatic volume {volumes[0].id}, but no fence device: {advice} PROGRAM"
    for plugin_id in sorted({volume.plugin_id for volume in volumes}):
        others = (state.node(id) for id in state.instances.node_ids(plugin_id)[0] if id != node_id)
        if attaches(state, plugin_id) and not any(node and can_call(state, node, plugin_id) for node in others):
            return f"has automatic volumes that no other node could detach: run a controller of {plugin_id} on another"
    return ""
