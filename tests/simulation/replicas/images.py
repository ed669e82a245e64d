"""Adds to the model a host that goes back to an image, and a source that holds its resyncs back.

Except in the last model, the mark tells an image. The other copy must have all writes, or nothing could keep
the promises.
"""

from msgspec.structs import replace

from tests.simulation.replicas import drbd
from tests.simulation.replicas.crashed_pairs import ModelWithShutdowns
from tests.simulation.replicas.drbd import KNOWN, NEWER, SAME, UNNOTICED, USERS, Host
from tests.simulation.replicas.root_disks import PANICS
from tests.simulation.replicas.world import FAULT, HEALING, Model
from volstore.hosts.node.replicas.drbd import CONNECTED, CONSISTENT, OUTDATED, UNKNOWN, UP_TO_DATE
from volstore.protocol.replicas import BEHIND, PARTED, RESYNC

BACK, RESTS, UNHEARD = "goes back", "holds its resyncs back", "gives up on the servers"
_OLD = Host(whole=False, went_back=KNOWN)
_RUNNING = replace(_OLD, connection=CONNECTED, disk=UP_TO_DATE, peer_disk=UP_TO_DATE)
_IMAGES = {
    "the disks of a standby": replace(_OLD, stored=(CONSISTENT, UNKNOWN)),
    "the disks of a holder": replace(_OLD, stored=(CONSISTENT, UNKNOWN), crashed=True),
    "the disks of a lone holder": replace(_OLD, stored=(UP_TO_DATE, OUTDATED), crashed=True, uuids=NEWER),
    "the memory of a standby": _RUNNING,
    "the memory of a holder": replace(_RUNNING, primary=True, users=USERS, barred=True, uuids=SAME),
}
"""These are from an earlier epoch, so their node agents hear the mark with their first orders."""


class ModelWithImages(Model):
    def may_go_back(self, world, me):
        """If the other copy is behind, or a request on its way makes it so, a person must choose."""
        peer, agent = world.hosts[1 - me], world.agents[me]
        parts = any(PARTED in request for request in (agent.asking, *agent.late))
        return peer.whole and world.log.pair.copies[1 - me].state != BEHIND and not parts and not peer.broken

    def faults(self, world):
        lacks_data = any(host.went_back or host.uuids == drbd.FORGOTTEN for host in world.hosts)
        for fault in super().faults(world):
            if not (lacks_data and fault[2] == "has its disk fail" and world.hosts[fault[1]].whole):
                yield fault
        is_quiet = not any(event[0] == HEALING for event in self.events(world))
        for me, host in enumerate(world.hosts):
            if self.may_go_back(world, me):
                for name, image in _IMAGES.items():
                    yield FAULT, me, f"{BACK} to {name}", self._go_back, (image,)
                if is_quiet:
                    image = replace(host, whole=False, went_back=UNNOTICED)
                    yield FAULT, me, f"{BACK} to its own memory, in the same epoch", self._go_back, (image,)
            if not host.look().in_step:
                yield FAULT, me, RESTS, self._set, ("holds_back", True)
            if host.frozen and not host.went_back:
                yield FAULT, me, UNHEARD, self._set, ("unheard", True)

    def _events_of_host(self, world, me):
        yield from super()._events_of_host(world, me)
        if world.hosts[me].holds_back:
            yield HEALING, me, "ends its pause", self._set, ("holds_back", False)
        if world.hosts[me].went_back == UNNOTICED:
            yield HEALING, me, "hears its mark", self._set, ("went_back", KNOWN)

    def _meet(self, world, *how):
        """The grant of a resync counts only for the handler that was waiting when the host asked."""
        for me, agent in enumerate(world.agents):
            if RESYNC in (agent.granted, *agent.asking[:1]):
                world = self._restart_agent(world, me)
        return super()._meet(world, *how)

    def _set(self, world, me, field, value):
        return self._drbd(world, me, lambda host, peer, linked: (replace(host, **{field: value}), peer, linked))

    def _go_back(self, world, me, image):
        return self._drbd(self._reboot(world, me), me, lambda host, peer, linked: (image, peer, False))

    def _with_log(self, world, log):
        """The orders of a new epoch have the mark."""
        for me, host in enumerate(world.hosts):
            if host.went_back == UNNOTICED and log != world.log:
                world = self._set(world, me, "went_back", KNOWN)
        return super()._with_log(world, log)


RUNNING, SWITCHED_OFF, MEMORY = "the disks of a running host", "the disks of a host that was off", "its memory"


class ModelWithFreshImages(ModelWithShutdowns):
    """An image lacks writes, but no server knows a later mark. The model can't tell it from a panic at a dead disk,
    so the same holds: the other copy is current, and doesn't crash."""

    def __init__(self, image):
        super().__init__()
        self._stop = {RUNNING: self._reboot, SWITCHED_OFF: self._shut_down, MEMORY: self._cut}[image]

    def faults(self, world):
        for fault in super().faults(world):
            yield (FAULT, fault[1], BACK, self._go_back, ()) if fault[2] == PANICS else fault

    def _go_back(self, world, me):
        world = self._stop(world, me)
        return self._drbd(world, me, lambda host, peer, linked: (replace(host, whole=False, holes=True), peer, linked))
