"""What must hold in every run. The rules know what truly happened, and ask the product's own functions nothing."""

from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.failover.commands import (
    BeginFence,
    PauseFailover,
    ReportFence,
    ResumeAfterRestore,
    ReviewFence,
)
from volstore.registry.core.failover.host_commands import RequestPowerOff
from volstore.registry.core.nodes.commands import ReportNode, SetNodeStatus
from volstore.registry.core.restores.commands import RestoreBackup

RECOVERS_IN = 9.0
"""Seconds after the end of its own fault within which a host must be heard, also past two silent members."""
BEATS = 2.5
"""Hosts whose last heartbeats are so close fell silent together."""


class Broken(Exception):
    """Its text begins with the rule's name."""


class Rules:
    def __init__(self, world):
        self.world = world
        self.paused = False
        self._heard = {}
        self._attempts = {}
        """The index of each host's last attempt, while its fence has no proof."""
        self._back = {}
        """The index at which each host was last heard in the log."""
        self._off = {}
        """The boot that each fence has ended, until it is lifted."""
        self._shut = {name: [] for name in world.hosts}
        """The ranges of indexes in which each host was to get no work."""
        self._switching = {}
        self._requested = set()
        """The hosts that an operator wanted off, until their fences end."""
        self._in_a_row = set()
        """The hosts that were switched off unasked, and aren't back."""
        self._cold = {}
        """The hosts that haven't been heard since a cold start, with the boots that they had before."""

    def _demand(self, condition, text):
        if not condition:
            self.world.crashed(Broken(text))

    def heard(self, host):
        self._heard[host.name] = self.world.now
        self._cold.pop(host.name, None)

    def cold_start(self):
        """Only a host that the cluster knew to be well can be expected to boot."""
        world = self.world
        if all(host.healthy for host in world.hosts.values()) and not world.state.failover.present():
            self._cold = {host.name: host.boots for host in world.hosts.values()}

    def cold_start_is_over(self):
        self._cold.clear()

    def an_hour_has_passed(self):
        self._in_a_row.clear()

    def mounts(self, host, volume, work_index):
        self.world.say(f"{host.name} mounts {volume}")
        others = [one.name for one in self.world.hosts.values() if volume in one.mounted]
        self._demand(not others, f"two writers: {host.name} mounts {volume}, which {others} can write")
        shut = any(first <= work_index < end for first, end in self._shut[host.name])
        self._demand(not shut, f"work during a fence: {host.name} was given {volume}")

    def switches(self, host, seconds):
        """A device was told to switch the host off, and does so in `seconds`."""
        now = self.world.now
        others = [name for name, until in self._switching.items() if name != host.name and until > now]
        self._demand(not others, f"two at a time: {host.name} and {others} are being switched off")
        self._switching[host.name] = max(self._switching.get(host.name, 0), now + seconds)

    def loses_power(self, host):
        shut = self._shut[host.name]
        self._demand(shut and shut[-1][1] > self.world.state.index, f"off after its fence: {host.name}")

    def holders(self):
        rows = self.world.state.attachments.rows
        return {(row.volume_id, row.node_id, claim.allocation_id) for row in rows for claim in row.claims}

    def applied(self, command, had):
        """A command was accepted; `had`: the `holders` before it."""
        state = self.world.state
        for volume, name, user in sorted(had - self.holders()):
            self._left(command, volume, self.world.hosts[name], user)
        for row in state.standbys.rows:
            is_in_vain = row.state == "called" and self.world.hosts[row.node_id].has_no_link
            self._demand(not is_in_vain, f"no link: {row.node_id} is called for {row.volume_id}")
        match command:
            case PauseFailover() | ResumeAfterRestore():
                self.paused = isinstance(command, PauseFailover) and command.paused
                self._in_a_row.clear()
            case RestoreBackup():
                self.paused = True
                self._demand(had == self.holders(), "a restore changes who holds a volume")
            case RequestPowerOff(on=True):
                self._requested.add(command.node_id)
            case BeginFence():
                self._begun(self.world.hosts[command.node_id])
            case SetNodeStatus(status="ready"):
                self._back[command.id] = state.index
            case ReportNode():
                self._back[command.node.id] = state.index
            case ReportFence(result="off") if (fence := state.failover.fences.get(command.id)).state == "off":
                if fence.node_id not in self._requested:
                    self._in_a_row.add(fence.node_id)
                back = self._back.get(fence.node_id, 0) > self._attempts[fence.node_id]
                self._demand(not back, f"late answer: it counts although {fence.node_id} has come back")
                self._off[fence.node_id] = state.attachments.host(fence.node_id).boot_id
            case ReviewFence() if (fence := state.failover.fences.get(command.id)).ended:
                self._ended(self.world.hosts[fence.node_id])
            case FenceNode():
                self._demand(command.reason != "in haste", f"stopped in order: {command.node_id} is fenced by hand")
                self._off.pop(command.node_id, None)

    def _left(self, command, volume, host, user):
        said = isinstance(command, ReportAttachments) and command.node_id == host.name
        proven = isinstance(command, ReportFence) and command.result == "off"
        self._demand(said or proven or isinstance(command, FenceNode), f"no proof: {volume} left {host.name}")
        # A restore brings back claims of earlier boots, which their host ends while it has the volume again.
        writes = host.mounted.get(volume) == user if said else volume in host.mounted
        self._demand(not writes, f"no proof: {volume} left {host.name}, which can write it")

    def _begun(self, host):
        world, state = self.world, self.world.state
        self._attempts[host.name] = state.index
        if not self._shut[host.name] or self._shut[host.name][-1][1] <= state.index:
            self._shut[host.name].append([state.index, float("inf")])
        self._demand(not self.paused, f"paused: {host.name} is fenced")
        voters = [member for member in world.members if member.server is not None and member.server.answers]
        keeps_quorum = host not in voters or 2 * (len(voters) - 1) > len(world.members)
        self._demand(keeps_quorum or world.now - host.troubled_at < 0.5, f"quorum: it needs {host.name}")
        if host.name in self._requested:
            return
        self._demand(host.name not in self._cold, f"booting: {host.name} is fenced after a cold start")
        runs = host.stopped_in_order and host.powered and not host.frozen
        self._demand(not runs, f"stopped in order: {host.name} is fenced")
        too_many = 3 * (len(self._in_a_row) + 1) > len(world.hosts) + 1
        self._demand(not too_many, f"in a row: {host.name} is fenced after {self._in_a_row}")
        automatic = {row.volume_id for row in state.attachments.on_node(host.name)} & world.automatic
        self._demand(automatic, f"no automatic volume: {host.name} is fenced")
        waiting = [row for row in state.standbys.rows if row.volume_id in automatic and row.node_id != host.name]
        reports = [row for row in state.refused_uses if row.node_id != host.name]
        waiting += [use for row in reports for use in row.uses if use.volume_id in automatic]
        self._demand(waiting, f"no standby: {host.name} is fenced")
        healthy = host.healthy and world.now - host.troubled_at > RECOVERS_IN
        self._demand(not healthy, f"healthy: {host.name} is fenced")
        if self._heard[host.name] > world.now - 0.5:
            return  # after the leader's decision, so nothing tells when it fell silent
        counted = [name for name in world.hosts if not state.attachments.host(name).fenced]
        counted = [name for name in counted if not state.failover.notes_of(name).agent]
        since = max(self._heard[host.name] + BEATS, world.now - 21)
        silent = [name for name in counted if self._heard[name] <= since]
        self._demand(len(silent) <= 1 or 3 * len(silent) <= len(counted), f"many are silent: {silent} of {counted}")

    def _ended(self, host):
        state = self.world.state
        self._shut[host.name][-1][1] = state.index
        self._in_a_row.discard(host.name)
        if not state.failover.notes_of(host.name).request:
            self._requested.discard(host.name)
        if host.name in self._off:
            new = state.attachments.host(host.name).boot_id != self._off.pop(host.name)
            self._demand(new and not host.mounted, f"lifted early: {host.name} has reported no new, empty boot")

    def at_rest(self):
        """Long after the last fault."""
        world = self.world
        for volume in world.volumes:
            self._demand(world.writer(volume), f"stuck: nobody has {volume}")
        self._demand(not world.state.failover.present(), f"stuck: {world.state.failover.present()}")
        self._demand(world.machine.restored().fsm.digest() == world.machine.fsm.digest(), "a snapshot differs")
