"""The fencing in a node agent's work. `volstore/node/work.py` has the same types on the agent's side."""

from __future__ import annotations

from volstore.api.common.views import View
from volstore.core.failover import fencing
from volstore.core.failover.rows import RUNNING, FenceDevice
from volstore.core.failover.rules import can_execute, paused
from volstore.core.state import State


class DeviceWorkView(View):
    """Another node's fence device, with its secrets."""

    node_id: str
    options: dict[str, str]
    program: str
    revision: int


class AttemptView(View):
    attempt: int
    device: DeviceWorkView
    id: str
    lease_ns: int


class FencingView(View):
    """`Attempts`: hosts to power off. `Checks`: devices whose status to report. `HasDevice`: the node itself has
    one."""

    attempts: list[AttemptView]
    checks: list[DeviceWorkView]
    has_device: bool


def fencing_view(state: State, node_id: str, log_now: int) -> FencingView | None:
    """An attempt is withheld once its proof wouldn't count, or failover is paused: it may not have begun yet."""
    failover = state.failover
    if not failover.devices:
        return None
    attempts = [
        AttemptView(
            attempt=fence.attempt,
            device=_device(failover.devices.rows[fence.node_id]),
            id=fence.id,
            lease_ns=max(0, fence.lease_until - fencing.MARGIN - log_now),
        )
        for fence in failover.present()
        if (fence.state, fence.executor) == (RUNNING, node_id) and not (fencing.outdated(state, fence) or paused(state))
    ]
    checks = failover.checked_by(node_id) if can_execute(state, node_id) else []
    return FencingView(attempts, list(map(_device, checks)), node_id in failover.devices.rows)


def _device(device: FenceDevice) -> DeviceWorkView:
    return DeviceWorkView(device.node_id, device.options, device.program, device.revision)


def secrets_in(view: FencingView | None) -> set[str]:
    """The names, for the audit log, of the devices whose options it shows."""
    devices = [*view.checks, *(attempt.device for attempt in view.attempts)] if view is not None else []
    return {f"fence device of {device.node_id}" for device in devices if device.options}
