"""Faults that come alone, to a cluster that is well, and the promise that each of them must not break."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.api import LogError
from cluster.member.lost_logs import WENT_BACK
from tests.simulation import operator

if TYPE_CHECKING:
    from cluster.raft.messages import Frame
    from tests.simulation.faults import Fault
    from tests.simulation.server import Server
    from tests.simulation.world import World


async def _well(world: World) -> Server | None:
    """Wait until one leader is followed by all for a second; None when that doesn't come about."""
    steady = 0
    for _ in range(200):
        await asyncio.sleep(0.05)
        leader = world.leader()
        followed = leader is not None and all(
            s.ready and s.node is not None and s.node.engine.leader == leader.name for s in world.servers.values()
        )
        steady = steady + 1 if followed else 0
        if steady >= 20:
            return leader
    return None


async def estrange(world: World, fault: Fault) -> None:
    """A follower loses its leader and nobody else: the leader stays, in its term (hole "no pre-vote")."""
    async with world.stage:
        leader = await _well(world)
        if leader is None or leader.node is None or world.calm:
            return
        term = leader.node.engine.term
        follower = next(name for name in world.servers if name != leader.name)
        pairs = [(leader.name, follower), (follower, leader.name)]
        if fault.amount < 0.5:
            await _cut_off(world, pairs, 3.0)
        else:
            await _reject(world, pairs, 3.0)
        if not leader.leads or leader.node.engine.term != term:
            world.violated("a heard leader stays", f"{follower} deposed {leader.name} of term {term}, heard by others")


async def cut_off_leader(world: World, fault: Fault) -> None:
    """A leader that reaches nobody knows it within an election time-out or two (hole "leader without a majority")."""
    async with world.stage:
        leader = await _well(world)
        if leader is None or world.calm:
            return
        pairs = [(leader.name, name) for name in world.servers if name != leader.name]
        both = [*pairs, *((b, a) for a, b in pairs)]

        def judge() -> None:
            if leader.leads:
                world.violated("no leader alone", f"{leader.name} still leads, {1.5} s after it was cut off")

        await _cut_off(world, both, 2.5, at=1.5, judge=judge)


async def stall_leader_disk(world: World, fault: Fault) -> None:
    """A leader whose disk hangs is replaced, and writes go on (hole "stalled disk")."""
    async with world.stage:
        leader = await _well(world)
        if leader is None or world.calm:
            return
        began = world.scheduler.now
        leader.speed.stalled_until = began + 8.0
        await asyncio.sleep(10 * world.timing.election_max)
        if world.last_applied_at < began + 0.5:
            world.violated("a hanging disk doesn't stop writes", f"the disk of {leader.name} hangs since {began:.2f}")
        await asyncio.sleep(2.5)


async def slow_heir(world: World, fault: Fault) -> None:
    """A leader of three dies with a commit that only it knows of. The next one's disk hangs before its first commit."""
    async with world.stage:
        leader = await _well(world)
        if leader is None or leader.node is None or world.calm:
            return
        others = [server for server in world.members() if server is not leader]
        engine, send = leader.node.engine, leader.node.send
        known = engine.commit_index
        setattr(leader.node, "send", lambda peer, frame: engine.commit_index > known or send(peer, frame))  # noqa: B010
        for server in others:
            _stall_once_it_leads(server, fault.duration)
        while engine.commit_index == known and not world.calm:  # noqa: ASYNC110 (nothing tells of a commit)
            await asyncio.sleep(0.01)
        leader.crash()
        await asyncio.sleep(fault.duration + world.timing.election_max)
        leader.start()


def _stall_once_it_leads(server: Server, seconds: float) -> None:
    node = server.node
    assert node is not None
    when_synced = node.journal.when_synced

    def stalling(then: Callable[[BaseException | None], None]) -> None:
        if node.engine.leads and not server.world.calm:
            server.speed.stalled_until = server.world.scheduler.now + seconds
            setattr(node.journal, "when_synced", when_synced)  # noqa: B010 (a method is replaced)
        when_synced(then)

    setattr(node.journal, "when_synced", stalling)  # noqa: B010 (as above)


async def hand_over(world: World, fault: Fault) -> None:
    """A leader under load hands over to a member that is well: it leads, in the term after, at once (hole "no
    handover")."""
    async with world.stage:
        leader = await _well(world)
        if leader is None or leader.node is None or leader.log is None or leader.loop is None or world.calm:
            return
        term, log, began = leader.node.engine.term, leader.log, world.scheduler.now
        deadline = leader.loop.time() + world.timing.election_max
        try:
            to = await leader.ask(lambda _log: log.transfer_leadership(None, deadline))
        except LogError as error:
            world.violated("a hand-over is no outage", f"{leader.name} of term {term}: {error}")
            return
        taken = world.leader()
        if taken is None or taken.name != to or taken.node is None or taken.node.engine.term != term + 1:
            seconds = world.scheduler.now - began
            world.violated("a hand-over is no outage", f"{to} doesn't lead term {term + 1} after {seconds:.3f} s")


async def go_back(world: World, fault: Fault) -> None:
    """A follower comes back with the disk that it had a while ago: its leader refuses it, and it says so. An empty disk
    takes its place."""
    async with world.stage, world.operating:
        leader = await _well(world)
        follower = world.find("follower")
        if leader is None or follower is None or world.calm or not world.may_damage():
            return
        follower.crash()
        image = follower.storage.image()
        follower.start()
        if await _well(world) is not leader or leader.node is None:
            return
        await asyncio.sleep(0.5 + fault.duration)
        follower.crash()
        acknowledged = leader.node.engine.match_index(follower.name)
        follower.storage, follower.damaged = image(), True
        follower.start()
        term = leader.node.engine.term
        await asyncio.sleep(3.0)
        refused = follower.node is not None and WENT_BACK in (follower.node.fault or "")
        if not refused and leader.leads and leader.node.engine.term == term:
            world.violated("a disk that went back is refused", f"{leader.name} had {acknowledged} of {follower.name}")
        follower.crash()
        if fault.amount < 0.5:  # An operator tries a restart first.
            follower.start()
            await asyncio.sleep(3.0)
            follower.crash()
        await _renew(world, follower)


async def all_go_back(world: World, fault: Fault) -> None:
    """All members are stopped, and all disks but one go back. The last one knows what was committed: started first, it
    loses nothing. Empty disks take the place of those whose votes it doesn't need."""
    async with world.stage, world.operating:
        if await _well(world) is None or world.calm or not world.may_damage():
            return
        images = {}
        for server in world.members():
            await server.stop()
            images[server] = server.storage.image()
            server.start()
        if await _well(world) is None:
            return
        await asyncio.sleep(0.5 + fault.duration)
        survivor = world.leader()
        if survivor is None or world.calm:
            return
        others = [server for server in images if server is not survivor]
        for server in (*others, survivor):
            await server.stop()
        for server in others:
            server.storage, server.damaged = images[server](), True
        survivor.start()
        await asyncio.sleep(0.05)
        for server in others:
            server.start()
        await asyncio.sleep(5.0)
        for server in others:
            if server.node is not None and server.node.fault is None:
                server.damaged = False
            else:
                server.crash()
                await _renew(world, server)


async def _renew(world: World, server: Server) -> None:
    """An empty disk takes the place of one that is refused."""
    if await operator.remove_named(world, server.name, 8.0):
        server.renew()
        await operator.join(world, server, 8.0, named=True)
    else:
        server.retire("wiped")


async def stutter(world: World, fault: Fault) -> None:
    """A member says each of its votes twice, for as long as its process lives (hole "votes counted twice")."""
    server = world.find(fault.who)
    if server is None or server.node is None:
        return
    send = server.node.send
    if send.__name__ == "twice":
        return  # Doubled again and again, its votes alone would fill the wire.

    def twice(peer: str, frame: Frame) -> bool:
        if frame[0] == "vote":
            send(peer, frame)
        return send(peer, frame)

    setattr(server.node, "send", twice)  # noqa: B010 (a method is replaced)


async def _reject(world: World, pairs: list[tuple[str, str]], seconds: float) -> None:
    """Two lose their connections, and are refused when they connect again, as if the other's process were gone."""
    for pair in pairs:
        world.wire.link(*pair).rejected += 1
    world.wire.break_connections(*pairs[0])
    await asyncio.sleep(seconds)
    for pair in pairs:
        world.wire.link(*pair).rejected -= 1


async def _cut_off(
    world: World,
    pairs: list[tuple[str, str]],
    seconds: float,
    *,
    at: float = 0.0,
    judge: Callable[[], None] | None = None,
) -> None:
    for pair in pairs:
        world.wire.block(*pair)
    if judge is not None:
        await asyncio.sleep(at)
        judge()
    await asyncio.sleep(seconds - at)
    for pair in pairs if not world.calm else ():
        world.wire.unblock(*pair)
