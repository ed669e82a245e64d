"""Adds to the model what an operator does to a working pair. Each such deed counts as a fault."""

from msgspec.structs import replace

from tests.simulation.replicas import drbd
from tests.simulation.replicas.servers import NODES
from tests.simulation.replicas.world import FAULT, Agent, Model
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import DOWN, INCONSISTENT, STANDALONE, UNKNOWN

REPLACED, NEW_ADDRESS = "is to have its copy replaced", "disconnects for a new address"
SHUTS_DOWN = "shuts down as a primary without the servers, and boots"


class ModelWithMoves(Model):
    """A new copy takes the host and the ID of the old copy, so that the search is finite. The old copy's data is gone
    at once, which is the worst case."""

    def faults(self, world):
        yield from super().faults(world)
        for me in (0, 1):
            yield FAULT, me, REPLACED, self._replace, ()
            if world.hosts[me].connection not in (DOWN, STANDALONE):
                yield FAULT, me, NEW_ADDRESS, self._drbd, (drbd.disconnect,)
            if world.hosts[me].primary:
                yield FAULT, me, SHUTS_DOWN, self._shut_down, ()

    def _shut_down(self, world, me):
        """Users that aren't frozen have ended before the node agent stops."""
        if not world.hosts[me].frozen:
            world = self._drbd(world, me, drbd.kill)
        world = self._restart_agent(world, me)
        while (step := steps.at_shutdown(world.hosts[me].look())) is not steps.Do.DOWN:
            world = self._do(world, me, step, "")
        return self._reboot(world, me)

    def is_well(self, world):
        return super().is_well(world) and not world.log.leaving

    def _claim(self, world, me, holder):
        """The model's claims pass no applier, so the lapse of a replacement must be imitated."""
        leaving = tuple(row for row in world.log.leaving if row.new_node_id != holder)
        return replace(world, log=replace(world.log, holder=holder, leaving=leaving))

    def _replace(self, world, me):
        return self._with_log(world, self.servers.replace(world.log, NODES[me])[1])

    def _with_log(self, world, log):
        for me, old in enumerate(world.log.pair.copies):
            new, kept = log.pair.sides(old.node_id)
            if new.id != old.id:
                copies, agents = [kept, kept], list(world.agents)
                copies[me], agents[me] = replace(new, id=old.id), Agent()
                log = replace(log, pair=replace(log.pair, copies=tuple(copies)))
                world = replace(self._drbd(world, me, _erase), agents=tuple(agents))
        return super()._with_log(world, log)


def _erase(host, peer, linked):
    if not peer.whole:
        raise drbd.Violation(drbd.LOST)
    return drbd.Host(whole=False, stored=(INCONSISTENT, UNKNOWN)), peer, False
