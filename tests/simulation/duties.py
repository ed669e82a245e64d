"""The leader's duties in a simulated process, as on a real node: it advances log time and sweeps."""

import asyncio
from typing import TYPE_CHECKING, cast

from cluster.api import Applied, ReadMode
from cluster.api import NoLeader as LogHasNoLeader
from cluster.log import ReplicatedLog
from tests.registry.server.leader.sweep import abandoned
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import Command
from volstore.registry.core.state import State
from volstore.registry.core.store.outcomes import Outcome, decode_outcome
from volstore.registry.http.errors import NoLeader
from volstore.registry.http.server.registry import ClusterView, Registry
from volstore.registry.server.cluster_admin import _server_view
from volstore.registry.server.leader.timekeeping import LogClock, Timekeeper
from volstore.registry.server.server import WatchedFsm

if TYPE_CHECKING:
    from tests.simulation.server import Server

NODE_GC_THRESHOLD = 4.0
"""Seconds, of log time."""
_SWEEP_EVERY = 0.5
_DEADLINE = 2.0


def clock_of(server: Server) -> LogClock:
    """The clock of this process."""
    assert server.loop is not None
    return LogClock(server.loop.time, server.wall)


class Duties:
    """The duties of one process while it leads, like `Leading` and `Timekeeper` on a real node."""

    def __init__(self, server: Server, log: ReplicatedLog, machine: WatchedFsm) -> None:
        self._server = server
        self._log = log
        self._machine = machine
        self._number = 0
        self._timekeeper = Timekeeper(
            cast(Registry, self),  # it needs no other methods
            machine.clock,
            term=self._term,
            node_gc_threshold=NODE_GC_THRESHOLD,
            failed=self._failed,
        )
        log.on_leadership(self._timekeeper.leadership_changed)

    @property
    def state(self) -> State:
        return self._machine.fsm.state

    def cluster(self) -> ClusterView:
        status = self._log.status()
        servers = tuple(_server_view(member, status.leader) for member in status.members)
        return ClusterView(status.name, "", "", next((one for one in servers if one.leader), None), servers, {}, {})

    def _term(self) -> int | None:
        engine = self._server.node.engine if self._server.node is not None else None
        return engine.term if engine is not None and engine.leads else None

    def _failed(self, error: BaseException) -> None:
        self._server.world.violated("fail-stop", f"{self._server.name}: keeping time failed: {error!r}")

    async def submit(self, command: Command, deadline: float) -> Outcome | None:
        """As `Agent.submit`; None when it isn't known to be applied."""
        await self._machine.clock.prepare(command, cast(Registry, self), deadline)
        self._number += 1
        # Nanoseconds that make it unlike all others: the observer looks for commands that are applied twice.
        serial = self._number * 1000 + int(self._server.name[1:])
        encoded = encode(Stamped(self._server.wall() + serial, command))
        outcome = await self._log.propose(encoded, deadline)
        self._server.world.observer.answered(encoded, outcome)
        return decode_outcome(outcome.result) if isinstance(outcome, Applied) else None

    async def barrier(self, *, stale: bool, deadline: float) -> None:
        """As `Agent.barrier`."""
        assert not stale
        try:
            await self._log.read_barrier(ReadMode.LINEARIZABLE, deadline)
        except LogHasNoLeader:
            raise NoLeader from None

    async def sweep(self) -> None:
        """Now and then, while this process leads."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(_SWEEP_EVERY)
            for command in abandoned(self.state, NODE_GC_THRESHOLD, 10) if self._term() is not None else ():
                await self.submit(command, loop.time() + _DEADLINE)
