"""A registry in this process for the HTTP tests: the real state machine, applied at once, without a log."""

import asyncio
import math
import time
from dataclasses import replace

from volstore.registry.api.events.buffer import EventBuffer
from volstore.registry.api.volumes.watch import VolumeWatch
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.codec import Stamped
from volstore.registry.core.commands import Command
from volstore.registry.core.state import State
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.outcomes import Idempotency, Outcome, decode_outcome
from volstore.registry.health.servers.status import ServerView
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.http.errors import NoLeader
from volstore.registry.http.server.registry import ClusterView, Contact, Heard
from volstore.registry.http.watch.waiters import MAX_WAITERS, Watch
from volstore.registry.server.config.options import VERSION
from volstore.registry.server.leader.duties import Leading, hear
from volstore.registry.server.leader.heartbeats import Heartbeats, HeartbeatSettings
from volstore.registry.server.leader.timekeeping import LogClock
from volstore.registry.server.proposals import KnownMember, check_known, encode_checked
from volstore.registry.server.watched_fsm import WatchedFsm

SERVER = ServerView(
    name="server1",
    incarnation="0f0e0d0c",
    raft_address="127.0.0.1:4647",
    http_address="127.0.0.1:4646",
    version=VERSION,
    leader=True,
    voter=True,
    status="alive",
)


class InProcessRegistry:
    """The registry of a single server that always leads.

    `cut_off` makes it a server without a leader: stale reads work, everything else waits out its deadline.
    """

    def __init__(self, max_waiters: int = MAX_WAITERS) -> None:
        self._watch = VolumeWatch(max_waiters)
        self.events = EventBuffer()
        self.usage = Board(b"test")
        self.storage = StorageBoard(b"test")
        self.heartbeats = Heartbeats(HeartbeatSettings(), clock=time.monotonic, asleep_too=time.monotonic)
        self.leading = Leading(
            self,
            self.heartbeats,
            term=lambda: 1,
            node_gc_threshold=86_400,
            failed=lambda error: None,
        )
        self.clock = LogClock(time.monotonic, time.time_ns)
        self._machine = WatchedFsm(self._watch, self.clock, self.events)
        self._machine.applied = lambda events: self.leading.applied(events)  # tests replace `leading`
        self.fsm = self._machine.fsm
        self.fsm.state.level = LEVEL  # A server adopts the floor before its first command.
        self.leading._begin()
        self.other_members: list[KnownMember] = []
        """Their levels decide which commands can be proposed."""
        self.cut_off = False
        self.barriers = 0
        self.new_rounds = 0
        """The barriers that no earlier round could serve."""

    @property
    def state(self) -> State:
        return self.fsm.state

    @property
    def watch(self) -> Watch:
        return self._watch

    def log_now(self) -> int:
        return self.clock.now(self.state)

    async def submit(
        self,
        command: Command,
        deadline: float,
        idempotency: Idempotency | None = None,
        caller: Caller | None = None,
    ) -> Outcome:
        if self.cut_off:
            await _until(deadline)
            raise NoLeader(may_happen=False)
        check_known(command, self.state, self.other_members)
        return self.apply(command, idempotency, caller)

    def apply(self, command: Command, idempotency: Idempotency | None = None, caller: Caller | None = None) -> Outcome:
        """Handle a committed entry: apply it, then wake the waiters."""
        stamped = Stamped(time.time_ns(), command, idempotency, caller)
        return decode_outcome(self._machine.apply(encode_checked(stamped)))

    async def heartbeat(self, node_id: str, deadline: float) -> Heard:
        return await hear(node_id, self._ask, self, deadline)

    async def _ask(self, question: bytes, deadline: float) -> bytes:
        answer = None if self.cut_off else self.leading.answer(question)
        if answer is None:
            await _until(deadline)
            raise NoLeader
        return answer

    def heartbeat_ttl(self, node_id: str) -> int:
        return round(self.heartbeats.settings.ttl(node_id, self.state.node_count()) * 1e9)

    async def barrier(self, *, stale: bool, deadline: float, began: float = math.inf) -> Contact:
        self.barriers += not stale
        self.new_rounds += not stale and began == math.inf
        if not self.cut_off:
            # A barrier is a network round: code that relies on no changes during it must fail here.
            await asyncio.sleep(0)
            return Contact(last_contact=0, known_leader=True)
        if stale:
            return Contact(last_contact=15_694, known_leader=False)
        await _until(deadline)
        raise NoLeader

    def restore(self) -> None:
        """As if a snapshot of the present state were installed: another state object, everybody woken."""
        self._machine.load(list(self.fsm.capture().chunks()))()

    def cluster(self) -> ClusterView:
        return ClusterView(
            name="server1",
            region="global",
            datacenter="dc1",
            leader=None if self.cut_off else SERVER,
            servers=(replace(SERVER, leader=not self.cut_off),),
            stats={"raft": {"term": "2"}},
            addresses={SERVER.name: SERVER.http_address},
        )


async def _until(deadline: float) -> None:
    await asyncio.sleep(max(0.0, deadline - asyncio.get_running_loop().time()))
