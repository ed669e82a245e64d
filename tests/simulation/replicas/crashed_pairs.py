"""Adds to the model an orderly shutdown, a power cut of both hosts, and a resync whose last blocks aren't flushed yet.

Here every crash fills the copy's bitmap, and a pair is well only after the resync that empties both bitmaps.
"""

from msgspec.structs import replace

from tests.simulation.replicas import drbd
from tests.simulation.replicas.root_disks import DIES, PANICS, ModelWithPanics
from tests.simulation.replicas.servers import NODES
from tests.simulation.replicas.world import FAULT, Agent, World
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import INCONSISTENT, SOURCE, TARGET, UP_TO_DATE
from volstore.hosts.node.replicas.steps import Ask, Do
from volstore.protocol.replicas import IN_STEP, UNPROVEN

SHUTS_DOWN, BLACKOUT = "shuts down in order, and boots", "loses power together with its peer, and both boot"
LOG_LOSS = "alone has stored the newest pair when the log loses its end"


class ModelWithShutdowns(ModelWithPanics):
    def faults(self, world):
        yield from super().faults(world)
        for me, host in enumerate(world.hosts):
            if not host.is_sick:
                yield FAULT, me, SHUTS_DOWN, self._shut_down, ()
        if not any(host.holes for host in world.hosts):
            yield FAULT, 0, BLACKOUT, self._black_out, ()

    def is_well(self, world):
        owes_resync = any(host.has_full_bitmap for host in world.hosts)
        return super().is_well(world) and not owes_resync

    def note_at_attach(self, host):
        return replace(host, has_full_bitmap=host.has_full_bitmap or not host.left_in_order, left_in_order=False)

    def _black_out(self, world, me):
        return self._reboot(self._reboot(world, 0), 1)

    def _shut_down(self, world, me):
        """Users that aren't frozen have ended before the node agent stops."""
        if not world.hosts[me].frozen:
            world = self._drbd(world, me, drbd.kill)
        world, step = self._restart_agent(world, me), None
        while step is not Do.DOWN:
            world = self._do(world, me, step := steps.at_shutdown(world.hosts[me].look()), "")
        return self._reboot(world, me)


class ModelOfUnusedPair(ModelWithShutdowns):
    """It begins while a resyncs b, and nobody has the volume. Until b flushes its disk, a crash takes the last blocks
    of that resync away. The copy on a is then the only whole one, so its disk must not fail too."""

    def first(self):
        log = self.servers.first_log()
        current, other = log.pair.copies
        pair = replace(log.pair, copies=(current, replace(other, state=UNPROVEN)), owner="")
        source = drbd.Host(SOURCE, disk=UP_TO_DATE, peer_disk=INCONSISTENT, uuids=drbd.NEWER)
        target = drbd.Host(TARGET, disk=INCONSISTENT, peer_disk=UP_TO_DATE, whole=False, unflushed=True)
        return World((source, target), (Agent(), Agent()), True, replace(log, pair=pair, holder=""))

    def faults(self, world):
        """A log that loses its end also forgets which copy was current last. The README has that limit."""
        target = world.hosts[1]
        spared = {f"a {fault}" for fault in ("has its disk fail", DIES, PANICS) if target.unflushed or target.holes}
        if world.log.stored:  # The old row calls both copies current, although they may not be.
            spared |= {f"{node} {PANICS}" for node in NODES}
        if world.log.last_current:
            spared |= {f"{node} {LOG_LOSS}" for node in NODES}
        return (fault for fault in super().faults(world) if f"{NODES[fault[1]]} {fault[2]}" not in spared)

    def _flush(self, world, me):
        return self._drbd(world, me, lambda host, peer, linked: (replace(host, unflushed=False), peer, linked))

    def _look(self, world, me, orders, granted):
        flushes = self._decide(orders, world.hosts[me], granted) == Ask(IN_STEP)
        return super()._look(self._flush(world, me) if flushes else world, me, orders, granted)

    def _do(self, world, me, step, granted):
        world = super()._do(world, me, step, granted)
        return self._flush(world, me) if world.hosts[me].left_in_order else world

    def _reboot(self, world, me):
        def lose_cache(host, peer, linked):
            return replace(host, whole=False, holes=True), peer, linked

        has_lost = world.hosts[me].unflushed
        world = super()._reboot(world, me)
        return self._drbd(world, me, lose_cache) if has_lost else world
