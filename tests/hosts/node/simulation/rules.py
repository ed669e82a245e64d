"""The invariants (I1 to I7) that must always hold, checked from outside."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from tests.hosts.node.simulation.computers import ATTACHING, PATHS, SECRET, Computer
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.registry.core.attachments.rows import Attachment
from volstore.registry.core.claims.rows import READ

if TYPE_CHECKING:
    from tests.hosts.node.simulation.world import World


class Rules:
    """`broken`: the first violated rule with its evidence; "" while all hold."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._controllers: dict[VolumeKey, dict[str, float]] = {}
        self.broken = ""

    def _break(self, rule: str, what: str) -> None:
        if not self.broken:
            self.broken = f"{rule}: {what}"
            self._world.scheduler.stopped = True

    def busy(self) -> None:
        """Called when much happens and time doesn't get on."""
        self._break("nobody runs in circles", f"at {self._world.scheduler.now:.3f} s")

    def look(self) -> None:
        """I1: a disk for one node is on one node, of those that nobody declared to be off."""
        computers = [one for one in self._world.computers.values() if one.on and not one.isolated]
        for key in self._world.single:
            there = [one.name for one in computers if one.has(key)]
            if len(there) > 1:
                self._break("one disk, one host", f"{key.external_id} is mounted on {' and '.join(there)}")
            attached = self._world.storage.attached.get(key.external_id, set())
            # A registry that went back may not know of an attachment without a mount; storage refuses another then.
            if len(attached) > 1 and not self._world.restores:
                self._break("one disk, one host", f"{key.external_id} is attached to {' and '.join(sorted(attached))}")

    def begins(
        self, computer: Computer, name: str, key: VolumeKey, request: Mapping[str, Any], timeout_seconds: float
    ) -> None:
        """A driver gets a call."""
        world = self._world
        world.note(computer.name, f"{name} {key.external_id} {request.get('node_id', '')}")
        if "secrets" in request and request["secrets"] != {"password": SECRET}:
            self._break("secrets go with every call", f"{name} of {key.external_id} has {request['secrets']}")
        if name.startswith("Controller"):
            under_way = self._controllers.setdefault(key, {})
            for other, until in under_way.items():
                if until > world.scheduler.now:
                    self._break("one controller's call for a disk", f"{computer.name} begins while {other} makes one")
            under_way[computer.name] = world.scheduler.now + timeout_seconds
        if name == "ControllerUnpublishVolume":
            host = world.computers[request["node_id"]]
            if host.on and not host.isolated and host.has(key):
                self._break("no detach before the node is done", f"{key.external_id} is still on {host.name}")
        if name == "NodeUnstageVolume" and any(
            mount.point.startswith(PATHS.volume(key) + "/") for mount in computer.mounts
        ):
            self._break("no unstage while a target is there", f"{key.external_id} on {computer.name}")
        if name == "NodePublishVolume" and key.plugin_id == ATTACHING and key not in computer.staged:
            self._break("staged before it is published", f"{key.external_id} on {computer.name}")

    def ended(self, computer: Computer, name: str, key: VolumeKey) -> None:
        """Its caller doesn't wait any more. An agent that died can't say so: its lease counts then."""
        if name.startswith("Controller") and computer.loop is not None and not computer.loop.dead:
            self._controllers[key].pop(computer.name, None)

    def restarted(self, computer: Computer) -> None:
        """Its agent says so of the calls that the one before made, or a fence has ended them."""
        for under_way in self._controllers.values():
            under_way.pop(computer.name, None)

    def no_secret(self, data: bytes, what: str) -> None:
        if SECRET.encode() in data:
            self._break("no secret is written down", what)

    def quiet(self) -> None:
        """I5 and I6: some time after the last fault, the actual state equals the desired one."""
        world = self._world
        rows = list(world.state.attachments.rows)
        if calls := list(world.state.attachments.calls):
            self._break("all is done in the end", f"operations are left: {calls}")
        for row in rows:
            self._settled(row)
        wanted = {(row.node_id, VolumeKey(row.plugin_id, row.external_id)) for row in rows}
        for computer in world.computers.values():
            for key in world.disks:
                if (computer.name, key) in wanted:
                    continue
                if computer.has(key):
                    self._break("nothing is left", f"{key.external_id} is on {computer.name}")
                if key in computer.record_files:
                    self._break("nothing is left", f"a record of {key.external_id} on {computer.name}")
                if computer.name in world.storage.attached.get(key.external_id, ()):
                    self._break("nothing is left", f"{key.external_id} is attached to {computer.name}")
        for volume in world.volumes():
            if volume.past_claims:
                self._break("all is done in the end", f"claims of {volume.id} never ended: {volume.past_claims}")

    def _settled(self, row: Attachment) -> None:
        key, computer = VolumeKey(row.plugin_id, row.external_id), self._world.computers[row.node_id]
        live = [claim for claim in row.claims if not claim.released]
        if row.state != "attached" or len(live) != len(row.claims) or not live:
            self._break("all is done in the end", f"{row} has {row.claims}: {row.error}")
        there = {mount.point: mount for mount in computer.mounts if mount.point.startswith(PATHS.volume(key) + "/")}
        writers = 0
        for claim in live:
            mount = there.pop(PATHS.target(key, claim.allocation_id), None)
            if mount is not None and mount.read_only != (claim.mode == READ):
                self._break("all is as it is wanted", f"{claim.allocation_id} has {mount}")
            # Of two writers where one is allowed, the second waits until the first is gone.
            writers += mount is not None and claim.mode != READ
            if mount is None and (claim.mode == READ or row.access_mode == "multi-node-multi-writer"):
                self._break("all is as it is wanted", f"{claim.allocation_id} lacks {key.external_id}: {claim.error}")
        if not writers and any(claim.mode != READ for claim in live):
            self._break("all is as it is wanted", f"nobody writes {key.external_id} on {computer.name}: {live}")
        if there:
            self._break("nothing is left", f"{list(there)} on {computer.name}")
