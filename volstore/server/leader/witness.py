"""What the leader concludes from the heartbeats that it hears, and notes in the log for failover.

The state's "ready" may be hours old, as after a power cut. So whether a device has called a running host off, and which
hosts haven't come up yet after a cold start, can only be judged by a leader that listens. Nothing here does I/O.
"""

from __future__ import annotations

from collections.abc import Iterator

from volstore.core.commands import Command
from volstore.core.failover import devices, fencing
from volstore.core.failover.device_commands import DistrustDevice
from volstore.core.failover.host_commands import AwaitBoot
from volstore.core.failover.rows import grouped
from volstore.core.state import State
from volstore.server.leader.heartbeats import Heartbeats

STILL_HEARD = 8.0
"""Seconds for which a host must go on sending heartbeats before its device counts as wrong. That is longer than a
heartbeat can be on its way, and than a host that has just booted needs to report its new boot."""
BOOTS_AFTER_OUTAGE = 30.0
"""Seconds after an outage in which a report of a new boot shows that the outage was a power cut."""


class WrongDevices:
    """Finds the devices that call a host off while it is heard."""

    def __init__(self, heartbeats: Heartbeats) -> None:
        self._heartbeats = heartbeats
        self._heard_since: dict[DistrustDevice, float] = {}

    def commands(self, state: State) -> list[Command]:
        now = self._heartbeats.now()
        suspected = (command for command in _suspicions(state) if not self._heartbeats.is_overdue(command.node_id))
        self._heard_since = {command: self._heard_since.get(command, now) for command in suspected}
        return [
            command
            for command, since in self._heard_since.items()
            if self._heartbeats.was_heard_after(command.node_id, since + STILL_HEARD)
        ]


def _suspicions(state: State) -> Iterator[DistrustDevice]:
    for device in state.failover.devices:
        if not device.lies and devices.says_off(state, device):
            yield DistrustDevice(device.node_id, device.revision)
    for fence in state.failover.present():
        used, host = state.failover.devices.get(fence.node_id), state.attachments.host(fence.node_id)
        if used is None or host is None or used.revision != fence.revision or grouped(used).wrong:
            continue
        after_cut = fencing.has_cut(state, host.id) and not fence.lease_until and host.boot_id == fence.boot_id
        if after_cut or devices.outlived_fence(state, host.id):
            wrong = f"the host ran on after {fence.id} had switched it off, so it may have hit another machine"
            yield DistrustDevice(host.id, used.revision, wrong)


class ColdStarts:
    """Finds the hosts that may still be booting: many hosts were silent at once, and one of them has come back with a
    new boot. A new leader begins in such an outage, as it has heard nobody yet."""

    def __init__(self, heartbeats: Heartbeats) -> None:
        self._heartbeats = heartbeats
        self._boots: dict[str, str] = {}
        """The boots that the hosts had when the outage began; empty if there is none."""
        self._boots_index = 0
        self._outage_until = 0.0

    def note_outage(self, state: State) -> None:
        """Many hosts are silent now. A fenced host's new boot is to be expected, and says nothing about the others."""
        if self._heartbeats.now() > self._outage_until or not self._boots:
            self._boots_index = state.index
            self._boots = {
                host.id: host.boot_id for host in state.attachments.hosts if host.boot_id and not host.fenced
            }
        self._outage_until = self._heartbeats.now() + BOOTS_AFTER_OUTAGE

    def commands(self, state: State) -> Iterator[Command]:
        is_overdue = self._heartbeats.is_overdue
        heard = tuple(
            notes.node_id for notes in state.failover.notes if notes.boot_until and not is_overdue(notes.node_id)
        )
        if heard:
            yield AwaitBoot(heard, on=False)
        if self._heartbeats.now() > self._outage_until:
            return
        hosts = [host for host in state.attachments.hosts if host.id in self._boots and not host.fenced]
        if any(host.boot_id != self._boots[host.id] for host in hosts):
            unheard = (host.id for host in hosts if host.boot_id == self._boots[host.id] and is_overdue(host.id))
            # The time that a host got in an earlier outage may be used up.
            if late := tuple(id for id in unheard if state.failover.notes_of(id).awaited_index <= self._boots_index):
                yield AwaitBoot(late)
            else:
                self._boots = {}  # a host that falls silent from now on has failed
