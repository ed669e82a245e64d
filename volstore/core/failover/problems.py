"""What keeps a failover from happening now, or would keep one from happening."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.common.text import command_line
from volstore.core.attachments.operations import attaches
from volstore.core.attachments.problems import Problem
from volstore.core.failover import fencing
from volstore.core.failover.demand import is_wanted
from volstore.core.failover.rows import FAILED, OFF, FenceDevice
from volstore.core.failover.rules import automatic_on, can_execute, counted_hosts, paused, too_many_silent
from volstore.core.nodes.executors import can_call
from volstore.core.state import State
from volstore.core.volumes.rows import Volume
from volstore.core.wording import fence_advice, for_people

FAILOVER_PAUSED, FAILOVER_BLOCKED, FENCE_DEVICE = "failover-paused", "failover-blocked", "fence-device"


def of_failover(state: State) -> Iterator[Problem]:
    if state.failover.devices and (why := paused(state)):
        yield Problem(FAILOVER_PAUSED, f"failover is paused ({why}): volstore operator failover resume")
    braked = brake(state)
    for id in counted_hosts(state):
        volumes = automatic_on(state, id)
        if volumes and _is_down(state, id) and (why := _blocked(state, id, braked)):
            text = f"node {id} isn't fenced, and its services wait: {why}"
            yield Problem(FAILOVER_BLOCKED, for_people(state, text) + fence_advice(state, id, "; "), id)
        elif volumes and (why := _would_fail(state, id, volumes)):
            yield Problem(FENCE_DEVICE, for_people(state, f"node {id} {why}"), id)
    yield from _brake_ahead(state)
    first: dict[object, str] = {}
    for device in state.failover.devices:
        twin = first.setdefault((device.program, frozenset(device.options.items())), device.node_id)
        same = f"node {twin} has the same one, so it would switch the wrong host off" if twin != device.node_id else ""
        if why := same or device_problem(state, device):
            text = f"the fence device of node {device.node_id} wouldn't work: {why}"
            yield Problem(FENCE_DEVICE, for_people(state, text), device.node_id)


def brake(state: State) -> str:
    """The brake as the state shows it. The leader also counts silent hosts that aren't down yet."""
    hosts = counted_hosts(state)
    return too_many_silent(sum(_is_down(state, id) for id in hosts), len(hosts))


def _brake_ahead(state: State) -> Iterator[Problem]:
    """Hosts that no standby waits for are never fenced, so they count as silent for as long as they are off."""
    hosts = counted_hosts(state)
    idle = sorted(id for id in hosts if _is_down(state, id) and not is_wanted(state, id))
    why = too_many_silent(len(idle) + 1, len(hosts))
    if why and any(not _is_down(state, id) and automatic_on(state, id) for id in hosts):
        text = f"the next node that fails wouldn't be fenced: with it, {why}; node {idle[0]} counts"
        yield Problem(FENCE_DEVICE, for_people(state, text) + fence_advice(state, idle[0], "; "), idle[0])


def _is_down(state: State, node_id: str) -> bool:
    node = state.node(node_id)
    return node is not None and node.status == "down"


def _blocked(state: State, node_id: str, braked: str) -> str:
    """Why the node isn't fenced; "" while the first attempt is under way, and if no standby waits."""
    fence = state.failover.fence_of(node_id)
    if not is_wanted(state, node_id):
        return ""
    failure = f"attempts of {fence.id} fail: {fence.error}" if fence is not None and fence.error else ""
    if fence is not None and fence.lease_until:
        return failure
    return fencing.obstacle(state, node_id) or braked or failure


def _would_fail(state: State, node_id: str, volumes: list[Volume]) -> str:
    if node_id not in state.failover.devices.rows:
        advice = command_line("node fence-device set", node_id)
        return f"has the automatic volume {volumes[0].id}, but no fence device: {advice} PROGRAM"
    for plugin_id in sorted({volume.plugin_id for volume in volumes}):
        others = (state.node(id) for id in state.instances.node_ids(plugin_id)[0] if id != node_id)
        if attaches(state, plugin_id) and not any(node and can_call(state, node, plugin_id) for node in others):
            return f"has automatic volumes that no other node could detach: run a controller of {plugin_id} on another"
    return ""


def device_problem(state: State, device: FenceDevice) -> str:
    """Why the device wouldn't work; "" if nothing speaks against it."""
    node, host = state.node(device.node_id), state.attachments.host(device.node_id)
    if node is None or host is None:
        return ""
    checks = [check for check in device.checks if can_execute(state, check.node_id)]
    fence = state.failover.fence_of(node.id)
    runs = node.status == "ready"
    if runs and fence is not None and fence.state == OFF and fence.boot_id == host.boot_id:
        if host.reported_index > fence.attempt_index:
            return f"the host still runs in the boot that {fence.id} should have ended: check its volumes' data"
        return ""
    off_now = any(check.result == OFF and check.node_index == node.modify_index for check in checks)
    if device.lies or (runs and off_now):
        return f"{device.program} says that the host is off, although it was heard: is this its device?"
    if failed := next((check for check in checks if check.result == FAILED), None):
        return f"{device.program} fails on node {failed.node_id}: {failed.error}"
    if not any(id != node.id and can_execute(state, id) for id in state.attachments.hosts.rows):
        return "no other node is ready and has an agent that runs fence programs"
    return ""
