"""A state of the whole system, and all that can happen next.

A step may be delayed for any time, so a pause, a long outage and a lost quorum need no state of their own. A host that
is paused or cut off is a broken link, and steps of that host which come late. After a broken link or a boot, the
servers may call either host down, rightly or wrongly, until one takeover has followed or the copies are in step again.
"""

from functools import cache

from msgspec import Struct
from msgspec.structs import replace

from tests.simulation.replicas import drbd
from tests.simulation.replicas.drbd import USERS, Host
from tests.simulation.replicas.servers import CALM, EPOCH, NODES, PRESSURES, Log, Servers
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import (
    CONNECTED,
    CONNECTING,
    DISKLESS,
    FENCE_PEER,
    SOURCE,
    TARGET,
    UNCONNECTED,
    UP_TO_DATE,
)
from volstore.hosts.node.replicas.steps import Ask, Do
from volstore.protocol.replicas import CURRENT, IN_STEP, LET_GO, PARTED, PROMOTE, TAKE_OVER, Orders
from volstore.registry.core.replicas.commands import OUTDATED

HEALING, CHANCE, FAULT = range(3)
"""The kinds of events. A healing event happens sooner or later, a chance event need not, and faults are counted."""

_COMMANDS = {
    Do.ATTACH: drbd.attach,
    Do.FORGET: drbd.forget,
    Do.BAR: drbd.bar,
    Do.CONNECT: drbd.connect,
    Do.DISCONNECT: drbd.disconnect,
    Do.RESYNC_ALL: drbd.invalidate_remote,
    Do.DEMOTE: drbd.demote,
    Do.REFUSE: drbd.refuse,
    Do.KILL: drbd.kill,
    Do.DETACH: drbd.detach,
    Do.RESUME: drbd.resume,
    Do.DOWN: drbd.down,
}


class Agent(Struct, frozen=True, cache_hash=True, gc=False):
    """Where a node agent is in its round. A request on its way is a pair of its name and its epoch."""

    asking: tuple = ()
    orders: Orders | None = None
    """It has read these orders, and hasn't looked at DRBD yet."""
    granted: str = ""
    doing: Do | None = None
    """It has decided on this step, and hasn't taken it yet."""
    late: tuple = ()
    """Requests that may still reach the log, although nobody waits for their answers."""


class World(Struct, frozen=True, cache_hash=True, gc=False):
    hosts: tuple
    agents: tuple
    linked: bool
    """Whether the connection is alive. After it has broken, each host notices that in its own time."""
    log: Log
    alarm: bool = False
    """Whether the servers may call a host down."""


def _put(pair, me, value):
    return (pair[0], value) if me else (value, pair[1])


class Model:
    """Anything may happen while a request is on its way, and between a grant and the step that it allows. With
    `slow_rounds`, that also holds between any other reading, looking and acting of a node agent."""

    def __init__(self, *, slow_rounds=False):
        self.servers, self.slow_rounds = Servers(), slow_rounds
        self._backup = self.servers.first_log().pair
        self._decide = cache(lambda orders, host, granted: steps.next_step(orders, host.look(), granted))
        self._rounds = cache(self._possible_rounds)

    def first(self):
        secondary = Host(CONNECTED, disk=UP_TO_DATE, peer_disk=UP_TO_DATE)
        hosts = replace(secondary, primary=True, users=USERS), secondary
        return World(hosts, (Agent(), Agent()), True, self.servers.first_log())

    def is_well(self, world):
        """Whether there are two current and equal copies, and exactly the host with the claim serves the volume."""
        return (
            world.linked
            and not world.log.stored
            and all(copy.state == CURRENT for copy in world.log.pair.copies)
            and all((host.connection, host.disk, host.whole) == (CONNECTED, UP_TO_DATE, True) for host in world.hosts)
            and all(
                host.primary == bool(host.users) == (node == world.log.holder) and not host.frozen
                for node, host in zip(NODES, world.hosts, strict=True)
            )
        )

    # Events. Each is its kind, the host, its description, a function that returns the next world, and its arguments.

    def events(self, world):
        """Yield all that can happen next, except faults."""
        yield from self.events_of_drbd(world)
        for me in (0, 1):
            yield from self._events_of_agent(world, me)

    def events_of_drbd(self, world):
        """Yield what happens without a node agent."""
        a, b = world.hosts
        if a.connection == b.connection == CONNECTING:
            yield HEALING, 0, "meets its peer", self._meet, ((True, True), True)
            if a.crashed and b.crashed:
                yield CHANCE, 1, "meets its peer", self._meet, ((True, True), False)
        for me in (0, 1):
            yield from self._events_of_host(world, me)

    def _events_of_host(self, world, me):
        host, peer = world.hosts[me], world.hosts[1 - me]
        if not world.linked and host.connection not in UNCONNECTED:
            yield HEALING, me, "notices that the link is broken", self._drbd, (_notice,)
        if world.linked and host.connection == TARGET:
            yield HEALING, me, "finishes the resync as its target", self._drbd, (drbd.finish_as_target,)
        if world.linked and (host.connection, peer.connection) == (SOURCE, CONNECTED):
            yield HEALING, me, "finishes the resync as its source", self._drbd, (drbd.finish_as_source,)
        if host.broken:
            yield HEALING, me, "has a working disk again", self._drbd, (_repair,)
        if host.users and not host.frozen and world.log.holder != NODES[me]:
            yield HEALING, me, "loses its users, which have no claim", self._drbd, (drbd.kill,)
        if not world.log.holder and not world.log.stored:
            yield CHANCE, me, "gets the claim", self._claim, (NODES[me],)

    def _events_of_agent(self, world, me):
        agent, host = world.agents[me], world.hosts[me]
        for request in (*agent.late, *([agent.asking] if agent.asking else [])):
            answered = request is agent.asking
            text = "is answered: {}" if answered else "has a late request arrive: {}"
            for pressure in PRESSURES[world.alarm] if request[0] in (PROMOTE, TAKE_OVER) else (CALM,):
                kind = HEALING if pressure is CALM else CHANCE
                yield kind, me, text.format(request[0]), self._arrive, (request, answered, pressure)
        if agent.doing:
            yield HEALING, me, f"does: {agent.doing.value}", self._do, (agent.doing, agent.granted)
        elif agent.orders:
            yield HEALING, me, "looks at DRBD", self._look, (agent.orders, agent.granted)
        elif not agent.asking:
            yield from self._rounds(world.log, me, host, world.alarm)

    def _possible_rounds(self, log, me, host, alarm):
        """Return the events by which a node agent begins a round, without those that change nothing."""
        rounds = {}
        for pressure in PRESSURES[alarm]:
            orders = self.servers.orders(log, NODES[me], pressure)
            step, kind = self._decide(orders, host, ""), HEALING if pressure is CALM else CHANCE
            if step is Do.WAIT or (step is Do.SERVE and (host.users or log.holder != NODES[me])):
                continue
            if self.slow_rounds and step is not Do.RECALL:
                rounds.setdefault(orders, (kind, me, "reads its orders", self._read, (orders,)))
            else:
                text = f"asks: {step.request}" if isinstance(step, Ask) else f"does: {step.value}"
                rounds.setdefault(step, (kind, me, text, self._look, (orders, "")))
        return list(rounds.values())

    def faults(self, world):
        if world.linked:
            yield FAULT, 0, "loses the link to its peer", self._cut, ()
        for me in (0, 1):
            host, agent = world.hosts[me], world.agents[me]
            yield FAULT, me, "loses power, and boots", self._reboot, ()
            if host.disk != DISKLESS:
                yield FAULT, me, "has its disk fail", self._drbd, (drbd.fail_disk,)
            if host.connection == world.hosts[1 - me].connection == CONNECTING:
                yield FAULT, me, "hears its peer's greeting, and loses the link", self._meet, ((not me, bool(me)), True)
            if host.handler:
                yield FAULT, me, "has its handler time out", self._drbd, (drbd.refuse,)
            if agent.asking or agent.orders or agent.doing:
                yield FAULT, me, "has its node agent restart, or give up on an answer", self._restart_agent, ()
            if world.log.holder == NODES[me]:
                yield FAULT, me, "releases its claim", self._claim, ("",)
            if not world.log.stored:
                yield FAULT, me, "alone has stored the newest pair when the log loses its end", self._lose_log, ()

    # What the events do.

    def _drbd(self, world, me, change, **how):
        host, peer, linked = change(world.hosts[me], world.hosts[1 - me], world.linked, **how)
        return with_writes(world, *((peer, host) if me else (host, peer)), linked)

    def _meet(self, world, me, hears, first_wins_tie):
        world = with_writes(world, *drbd.meet(*world.hosts, hears, first_wins_tie))
        return world if all(hears) else replace(world, alarm=True)

    def _claim(self, world, me, holder):
        return replace(world, log=replace(world.log, holder=holder))

    def _cut(self, world, me):
        return replace(world, linked=False, alarm=True)

    def _reboot(self, world, me):
        return replace(self._restart_agent(self._drbd(world, me, drbd.down), me), alarm=True)

    def _restart_agent(self, world, me):
        agent = world.agents[me]
        late = tuple(sorted({*agent.late, agent.asking} - {()}))
        return replace(world, agents=_put(world.agents, me, Agent(late=late)))

    def _lose_log(self, world, me):
        """The row goes back to the first one. One host has stored the present pair, and the other only that first one.

        Losing a pair that no host has stored needs no event: nobody has acted on it, so it is as if the request that
        made it were still on its way.
        """
        old = replace(self._backup, epoch=1)
        stored = _put((old, old), me, world.log.pair)
        return replace(world, log=Log(old, world.log.holder, stored))

    def _read(self, world, me, orders):
        return replace(world, agents=_put(world.agents, me, Agent(orders=orders, late=world.agents[me].late)))

    def _look(self, world, me, orders, granted):
        step, late = self._decide(orders, world.hosts[me], granted), world.agents[me].late
        if isinstance(step, Ask):
            agent = Agent(asking=(step.request, orders.pair.epoch), late=late)
        elif step is not Do.WAIT and step is not Do.RECALL and (granted or self.slow_rounds):
            agent = Agent(doing=step, granted=granted if step in _NEED_GRANT else "", late=late)
        else:
            return self._do(world, me, step, "")
        return replace(world, agents=_put(world.agents, me, agent))

    def _do(self, world, me, step, granted):
        world = replace(world, agents=_put(world.agents, me, Agent(late=world.agents[me].late)))
        if step is Do.RECALL:
            return self._with_log(world, self.servers.recall(world.log, NODES[me])[1]) if world.log.stored else world
        if step in (Do.PROMOTE, Do.PROMOTE_BY_FORCE):
            how = {"handler_agrees": steps.agrees(FENCE_PEER, granted), "force": step is Do.PROMOTE_BY_FORCE}
            world = self._drbd(world, me, drbd.promote, **how)
            step = Do.SERVE if world.hosts[me].disk == UP_TO_DATE else Do.WAIT  # Users come as early as they can.
        host = world.hosts[me]
        if step is Do.SERVE:
            return self._drbd(world, me, drbd.mount) if host.primary and world.log.holder == NODES[me] else world
        if step is Do.AGREE:
            return self._drbd(world, me, drbd.agree) if host.handler and steps.agrees(host.handler, granted) else world
        return world if step is Do.WAIT else self._drbd(world, me, _COMMANDS[step])

    def _arrive(self, world, me, request, answered, pressure):
        """An accepted request stays on its way as a late one, so that it can arrive a second time."""
        status, log = self.servers.ask(world.log, NODES[me], pressure, *request)
        agent = world.agents[me]
        late = {*agent.late, request} if status == 200 else set(agent.late) - {request}
        agent = replace(agent, asking=() if answered else agent.asking, late=tuple(sorted(late)))
        world = self._with_log(replace(world, agents=_put(world.agents, me, agent)), log)
        if status != 200:
            return world
        if request[0] == TAKE_OVER or (request[0] == IN_STEP and not log.pair.witness):
            world = replace(world, alarm=False)
        grants_attach = request[0] == LET_GO and world.hosts[me].left_in_order
        if not answered or (request[0] in _GRANT_NOTHING and not (self.slow_rounds or grants_attach)):
            return world
        orders = self.servers.orders(world.log, NODES[me], pressure)
        if not self.slow_rounds:
            return self._look(world, me, orders, request[0])
        agent = replace(world.agents[me], orders=orders, granted=request[0])
        return replace(world, agents=_put(world.agents, me, agent))

    def _with_log(self, world, log):
        """Number a new epoch as EPOCH. Drop the requests that the real applier now refuses for their epoch, as it will
        for ever."""
        if log.stored or log == world.log:
            return replace(world, log=log)
        epoch, log = log.pair.epoch, replace(log, pair=replace(log.pair, epoch=EPOCH))

        def renumbered(number):
            return EPOCH if number == epoch else EPOCH - 1

        def surviving(node, requests):
            requests = {(name, renumbered(number)) for name, number in requests}
            return tuple(sorted(one for one in requests if self.servers.ask(log, node, CALM, *one)[0] != OUTDATED))

        agents = []
        for node, agent in zip(NODES, world.agents, strict=True):
            if agent.asking:
                agent = replace(agent, asking=next(iter(surviving(node, [agent.asking])), ()))
            if agent.late:
                agent = replace(agent, late=surviving(node, agent.late))
            if orders := agent.orders:
                pair = replace(orders.pair, epoch=renumbered(orders.pair.epoch))
                agent = replace(agent, orders=replace(orders, pair=pair))
            agents.append(agent)
        return replace(world, agents=tuple(agents), log=log)


_GRANT_NOTHING = (PARTED, IN_STEP, LET_GO)
_NEED_GRANT = (Do.PROMOTE, Do.PROMOTE_BY_FORCE, Do.AGREE)


def with_writes(world, a, b, linked):
    a, b = drbd.write(a, b, linked)
    b, a = drbd.write(b, a, linked)
    return replace(world, hosts=(a, b), linked=linked)


def _notice(host, peer, linked):
    return drbd.lose_connection(host), peer, False


def _repair(host, peer, linked):
    return replace(host, broken=False), peer, linked
