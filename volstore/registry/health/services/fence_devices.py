"""Says why a fence device wouldn't work if it were needed."""

from volstore.registry.core.failover.devices import NO_RUNNER, has_runner, unusable
from volstore.registry.core.failover.rows import FAILED, OFF, FenceDevice
from volstore.registry.core.failover.rules import can_execute
from volstore.registry.core.state import State


def outlived_fence(state: State, node_id: str) -> str:
    """Return the ID of a fence that has declared the host off, if the same boot of the host has reported since. The
    proof was then false. Otherwise return ""."""
    node, host, fence = state.node(node_id), state.attachments.host(node_id), state.failover.fence_of(node_id)
    if node is None or host is None or fence is None or fence.state != OFF or node.status != "ready":
        return ""
    return fence.id if fence.boot_id == host.boot_id and host.reported_index > fence.attempt_index else ""


def device_problem(state: State, device: FenceDevice) -> str:
    """Return why the device wouldn't work if it were needed, or "" if nothing speaks against it."""
    node = state.node(device.node_id)
    if node is None or state.attachments.host(device.node_id) is None:
        return ""
    if fence_id := outlived_fence(state, node.id):
        return f"the host still runs in the boot that {fence_id} should have ended: check its volumes' data"
    if why := unusable(state, device):
        return why
    for check in device.checks:
        if check.result == FAILED and can_execute(state, check.node_id):
            subject = device.program if len(device.switches) == 1 else "a device"
            return f"{subject} fails on node {check.node_id}: {check.error}"
    return "" if has_runner(state, device) else NO_RUNNER
