"""Adds to the model a root disk that fails with its pool, and a fence of a host that still runs.

Such a disk loses its cache, and its host can note nothing and takes no step until it is reset. The other copy must have
all writes, or nothing could keep the promises.
"""

from msgspec.structs import replace

from tests.simulation.replicas import drbd
from tests.simulation.replicas.servers import NODES
from tests.simulation.replicas.world import FAULT, HEALING, Model
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import DISKLESS, UP_TO_DATE
from volstore.hosts.node.replicas.steps import Do
from volstore.protocol.replicas import ALONE, CURRENT

DIES, FENCED = "has its root disk die", "is fenced while it runs"
PANICS = "panics at its dead root disk before its peer hears of that, and boots"


class ModelWithRootDisks(Model):
    """The note of rule 13 is as in `Rounds`, whose own code runs in agents.py."""

    def faults(self, world):
        lacks_data = any(host.holes for host in world.hosts)
        for fault in super().faults(world):
            if not (lacks_data and fault[2] == "has its disk fail" and world.hosts[fault[1]].whole):
                yield fault
        for me, host in enumerate(world.hosts):
            peer = world.hosts[1 - me]
            is_written = world.linked and (host.users or peer.users)
            if is_written and host.disk != DISKLESS and peer.whole and peer.disk == UP_TO_DATE:
                yield FAULT, me, DIES, self._die, ()
            if not world.log.fenced and not world.log.stored:
                yield FAULT, me, FENCED, self._fence, (NODES[me],)

    def is_well(self, world):
        return super().is_well(world) and not world.log.fenced

    def _events_of_host(self, world, me):
        host = world.hosts[me]
        for event in super()._events_of_host(world, me):
            needs_disk = host.is_sick and event[2] in (
                "has a working disk again",
                "loses its users, which have no claim",
            )
            if not needs_disk and not (event[2] == "gets the claim" and world.log.fenced == NODES[me]):
                yield event
        if host.is_sick:
            yield HEALING, me, "is reset", self._reboot, ()
        if world.log.fenced == NODES[me] and not host.users:
            yield HEALING, me, "has its fence lifted", self._fence, ("",)

    def _events_of_agent(self, world, me):
        """The requests of a sick host still arrive, but it can't store the answers, and so doesn't act."""
        for event in super()._events_of_agent(world, me):
            if not (world.hosts[me].is_sick and event[2].startswith("does")):
                yield event

    def _die(self, world, me):
        def lose_cache(host, peer, linked):
            return drbd.fail_disk(replace(host, whole=False, holes=True, is_sick=True), peer, linked)

        return self._drbd(world, me, lose_cache)

    def _fence(self, world, me, node):
        holder = "" if node == world.log.holder else world.log.holder
        return replace(world, log=replace(world.log, holder=holder, fenced=node))

    def _lose_log(self, world, me):
        """A recovery drops the fences."""
        return super()._lose_log(self._fence(world, me, ""), me)

    def note_at_attach(self, host):
        return replace(
            host, has_full_bitmap=host.has_full_bitmap or (host.holes and not host.left_in_order), left_in_order=False
        )

    def _do(self, world, me, step, granted):
        before, world = world.hosts[me], super()._do(world, me, step, granted)
        if step is Do.ATTACH and world.hosts[me].disk != DISKLESS:
            return self._drbd(world, me, lambda host, peer, linked: (self.note_at_attach(host), peer, linked))
        if step in (Do.DETACH, Do.DOWN) and steps.is_whole(before.look()):
            return self._drbd(world, me, lambda host, peer, linked: (replace(host, left_in_order=True), peer, linked))
        return world


class ModelWithPanics(ModelWithRootDisks):
    """Nothing tells such a fault from a power cut. So the other copy must stay current, and keep running."""

    def faults(self, world):
        parts = any(ALONE in request for agent in world.agents for request in (agent.asking, *agent.late))
        for fault in super().faults(world):
            if not (fault[2] == "loses power, and boots" and world.hosts[1 - fault[1]].holes):
                yield fault
            if fault[2] == DIES and not parts and all(copy.state == CURRENT for copy in world.log.pair.copies):
                yield FAULT, fault[1], PANICS, self._panic, ()

    def _panic(self, world, me):
        def lose_cache(host, peer, linked):
            return replace(host, whole=False, holes=True), peer, linked

        return self._drbd(self._reboot(world, me), me, lose_cache)
