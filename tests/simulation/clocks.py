"""Wrong wall clocks, and the invariants that must hold with them: about keys, tokens and sweeps.

Time that passed in truth is the scheduler's. Each node measures by its loop's clock, which drifts a little; the wall
clock beside it is set to anything, for good or for a while.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from cluster.api import Applied, LogError, NoLeader
from cluster.log import ReplicatedLog
from tests.registry.core.machine import grant_token
from tests.simulation.duties import NODE_GC_THRESHOLD
from tests.simulation.server import Lost
from volstore.registry.core.acl.commands import PutAclToken
from volstore.registry.core.claims.holders import running_on
from volstore.registry.core.codec import Stamped, decode
from volstore.registry.core.commands import Command
from volstore.registry.core.nodes.commands import DeleteNode, ReportNode, SetNodeStatus, SweepNode
from volstore.registry.core.store import logtime, outcomes
from volstore.registry.core.store.outcomes import Outcome, decode_outcome
from volstore.registry.http.errors import ApiError
from volstore.registry.server.leader import timekeeping

if TYPE_CHECKING:
    from tests.simulation.faults import Fault
    from tests.simulation.server import Server
    from tests.simulation.world import World

YEARS = 10 * 365 * 86_400 * 10**9
_DEADLINE = 2.0
_TTL = 3.0
_SLACK = 0.05
"""Seconds between a node's measurement and its check: the answer is in flight."""
_ON_ITS_WAY = 0.5
"""Seconds that log time may lose when a measure has to be sent again: it doesn't count its own way into the log."""


async def jump(world: World, fault: Fault) -> None:
    """One wall clock, or all, goes ten years forward or back; a while later it is right again, or stays so."""
    found = world.find(fault.who)
    servers = list(world.servers.values()) if fault.amount < 0.3 or found is None else [found]
    offset = YEARS if Random(fault.amount).random() < 0.6 else -YEARS
    for server in servers:
        server.wall_ahead = offset
    if fault.amount < 0.8:
        await asyncio.sleep(fault.duration)
        for server in servers:
            server.wall_ahead = 0


async def outlast_keys(world: World, fault: Fault) -> None:
    """A server's machine stands still with a write in its socket, until the key of that write is forgotten. The client
    has repeated the write elsewhere. The server reads the request at once, or only after it has caught up."""
    paused = world.find(fault.who)
    assert paused is not None
    write = ("outlasting", ("write", "once"), f"outlasting {fault.at}")
    held = world.flavour.command(*write, world.scheduler.now, paused.machine)

    async def apply(server: Server, command: Callable[[], bytes]) -> None:
        async def work(log: ReplicatedLog) -> object:
            return await log.propose(command(), asyncio.get_running_loop().time() + _DEADLINE)

        while not isinstance(await server.ask(work), Applied):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    paused.pause(freeze=True)
    other = next(server for server in world.servers.values() if server is not paused)
    await apply(other, lambda: world.flavour.command(*write, world.scheduler.now + 1e-6, other.machine))
    await asyncio.sleep(outcomes.KEPT_FOR / 1e9 + fault.duration)
    paused.resume()
    await asyncio.sleep(3 * fault.amount)
    await apply(paused, lambda: held)


@dataclass(slots=True)
class _Made:
    """A token: when its request began, when it was acknowledged, and the index at which it was made."""

    secret_hash: bytes
    began: float
    acknowledged: float
    index: int


class Clocks:
    """Judges every command when it is applied first, and tokens all the time."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._seen: set[bytes] = set()
        self._unmeasured: set[bytes] = set()
        """Hashes of tokens that were made before measured time began: their TTLs follow requests' stamps."""
        self._keys: dict[tuple[str, str], int] = {}
        self._down: dict[str, float] = {}
        self._tokens: list[_Made] = []
        self._looked: dict[Server, tuple[object, ...]] = {}
        self.swept = 0

    @property
    def _slowest(self) -> float:
        """How much of the true time the slowest clock measures, at least."""
        return (1 - self._world.settings.drift) / (1 + self._world.settings.drift)

    def applying(self, server: Server, command: bytes) -> Callable[[bytes], None] | None:
        """The check of the result, if no node has applied it before."""
        if command in self._seen:
            return None
        self._seen.add(command)
        stamped, state = decode(command), server.machine.fsm.state
        if isinstance(stamped.command, PutAclToken) and not state.timers.measured:
            self._unmeasured.add(stamped.command.secret_hash)
        before = {id: node.status for id in self._ids(stamped.command) if (node := state.node(id)) is not None}
        running = running_on(state, stamped.command.id) if isinstance(stamped.command, SweepNode) else None
        log_time, measured = state.log_time, state.timers.measured

        def judge(result: bytes) -> None:
            outcome, now, after = decode_outcome(result), self._world.scheduler.now, server.machine.fsm.state
            if measured and not 0 <= after.log_time - log_time <= logtime.MAX_STEP:
                self._world.violated("log time", f"it went from {log_time} to {after.log_time}")
            self._judge_key(stamped, outcome)
            if isinstance(stamped.command, SweepNode) and outcome.status == 200:
                self._judge_sweep(stamped.command, running is not None, now)
            for id in self._ids(stamped.command):
                node = after.node(id)
                if node is None or node.status != "down":
                    self._down.pop(id, None)
                elif before.get(id) != "down":
                    self._down[id] = now

        return judge

    @staticmethod
    def _ids(command: Command) -> tuple[str, ...]:
        if isinstance(command, ReportNode):
            return (command.node.id,)
        return (command.id,) if isinstance(command, SetNodeStatus | DeleteNode | SweepNode) else ()

    def _judge_key(self, stamped: Stamped, outcome: Outcome) -> None:
        key = stamped.idempotency
        is_superseded = outcome.text.startswith("a later Idempotency-Key of this series")
        if key is None or outcome.status == 503 or is_superseded:  # A late copy has no effect.
            return
        if outcome.index != (first := self._keys.setdefault((key.caller, key.key), outcome.index)):
            self._world.violated("keys are kept", f"{key.key} of index {first} is applied again {outcome.index}")

    def _judge_sweep(self, command: SweepNode, running: bool, now: float) -> None:
        self.swept += 1
        if running:
            self._world.violated("what runs stays", f"{command.id} is swept, and an allocation there has not ended")
        if (down := self._down.get(command.id)) is None or now - down < NODE_GC_THRESHOLD * self._slowest:
            self._world.violated("swept in time", f"{command.id} is swept, down since {down}")

    # Tokens.

    async def make_tokens(self, random: Random, stopping: Callable[[], bool]) -> None:
        """Through any server, all the time, each with a TTL."""
        number = 0
        while not stopping():
            await asyncio.sleep(random.random())
            number += 1
            await self.make(random.choice(list(self._world.servers.values())), f"token {number}")

    async def make(self, server: Server, name: str) -> _Made | None:
        began, secret_hash = self._world.scheduler.now, name.encode()
        command = grant_token(name, secret_hash, name, "management", ttl=round(_TTL * 1e9))

        async def work(log: ReplicatedLog) -> Outcome | None:
            assert server.duties is not None
            return await server.duties.submit(command, asyncio.get_running_loop().time() + _DEADLINE)

        try:
            async with asyncio.timeout(5):
                outcome = await server.ask(work)
        except Lost, TimeoutError, LogError, NoLeader, ApiError:
            return None
        if outcome is None or outcome.status != 200 or secret_hash in self._unmeasured:
            return None
        made = _Made(secret_hash, began, self._world.scheduler.now, outcome.index)
        self._tokens.append(made)
        return made

    def look(self, server: Server) -> None:
        """After a step of this node: no token has ended too early on it."""
        now, state = self._world.scheduler.now, server.machine.fsm.state
        lives = _TTL * self._slowest
        while self._tokens and self._tokens[0].began + lives <= now:
            self._tokens.pop(0)
        # While the state stays the same only time passes, and the oldest token is the first to end.
        is_same = self._looked.get(server) == (moment := (state, state.index, self._tokens[-1:]))
        self._looked[server] = moment
        for made in self._tokens[:1] if is_same else self._tokens:
            if made.index <= state.index and now < made.began + lives and not self._works(server, made):
                self._world.violated("tokens live", f"{made.secret_hash!r} ended after {now - made.began:.3f} s")

    @staticmethod
    def _works(server: Server, made: _Made) -> bool:
        state, clock = server.machine.fsm.state, server.machine.clock
        return state.access.token_of(made.secret_hash, clock.now(state)) is not None

    async def judge_at_peace(self, servers: list[Server]) -> None:
        """Nothing goes wrong any more: a token ends on every node when it should."""
        made = None
        for attempt in range(20):
            if (made := await self.make(servers[attempt % len(servers)], f"last token {attempt}")) is not None:
                break
        if made is None:
            self._world.violated("tokens end", "none can be made")
            return
        late = _TTL / self._slowest + 2 * timekeeping.LOOK_EVERY + _ON_ITS_WAY + _SLACK
        await asyncio.sleep(made.acknowledged + late - self._world.scheduler.now)
        for server in servers:
            if server.ready and server.up and self._works(server, made):
                self._world.violated("tokens end", f"one of {_TTL} s lives on {server.name} after {late:.3f} s")
