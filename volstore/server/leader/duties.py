"""The leader's duties: it takes heartbeats, marks silent nodes down, begins fences, and frees abandoned claims.

Each duty may be done twice or late without harm: it ends in a command that `apply` checks.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress

import msgspec
import structlog
from msgspec import Struct

from volstore.core.backups.unlisted import may_have_more
from volstore.core.claims.commands import ClaimKey, SweepClaims, SweepClaimsV2
from volstore.core.claims.holders import claims_of, is_alive
from volstore.core.claims.rows import UNPUBLISHING
from volstore.core.cluster_commands import NoteLeader
from volstore.core.commands import Command
from volstore.core.events import Event, NodeChanged, Restored
from volstore.core.failover.rows import Fence
from volstore.core.host_volumes.commands import DeleteHostVolume
from volstore.core.nodes.commands import (
    EndDrain,
    SetNodeStatus,
    SweepNode,
    check_sweep_node,
    drained,
    removal_refusal,
)
from volstore.core.state import State
from volstore.core.store.errors import ApiError, NoLeader, Overloaded
from volstore.core.store.rows import RowChanged
from volstore.core.store.tables import Ordered
from volstore.core.volumes.rows import Key, Volume
from volstore.http.limits.table import SLICE
from volstore.http.server.registry import Heard, Registry
from volstore.server.leader.fencing import FencePlanner
from volstore.server.leader.heartbeats import TICK, Heartbeats

# Garbage collection: nodes that were down for too long, and claims on nodes that are gone.
#
# The leader proposes these commands regularly; `apply` checks each again, by log time (logtime.py).


CLAIMS_AT_ONCE = 64
"""The most claims that one command releases."""


def steps(state: State, node_gc_threshold: float, *, running: bool) -> Iterator[Command | None]:
    """The commands that free abandoned nodes and claims, and None for each row that needs none. The caller may pause
    after each, while the state changes. `node_gc_threshold` is in seconds; `running` is the field of SweepNode.
    """
    yield from _drained(state)
    yield from _never_made(state)
    yield from _nodes_down_for_long(state, round(node_gc_threshold * 1e9), running)
    yield from _in_parts(_orphaned(state), SweepClaims)
    yield from _in_parts(_left(state), SweepClaimsV2)


def _drained(state: State) -> Iterator[Command | None]:
    """End drains whose node is empty: the server that began such a drain may have died before it ended it."""
    return (EndDrain(node.id) if drained(state, node) else None for node in list(state.nodes()))


def _never_made(state: State) -> Iterator[Command | None]:
    """Host volumes that their node failed to make, after their request has ended: others would wait for them for
    ever."""
    for volume in list(state.host_volumes.volumes):
        failed = volume.error and not volume.path and not volume.leaving
        yield DeleteHostVolume(volume.id, True, volume.modify_index) if failed else None


def _in_parts(keys: Iterator[ClaimKey | None], command: type[SweepClaims | SweepClaimsV2]) -> Iterator[Command | None]:
    part: list[ClaimKey] = []
    for key in keys:
        if key is None:
            yield None
            continue
        part.append(key)
        if len(part) == CLAIMS_AT_ONCE:
            yield command(tuple(part))
            part.clear()
    if part:
        yield command(tuple(part))


def _nodes_down_for_long(state: State, down_for: int, running: bool) -> Iterator[Command | None]:
    """Removing a node removes its plugin instances and claims too. It is refused if the node reported meanwhile. A
    node with a fence or a fence device stays, so that operators go on seeing what they have set."""
    for node in list(state.nodes()):
        yield None
        host = state.attachments.host(node.id)
        if node.id in state.failover.devices.rows or (host is not None and host.fenced):
            continue
        if node.status == "down" and removal_refusal(state, node.id) is None and not may_have_more(state, node.id):
            command = SweepNode(node.id, node.modify_index, down_for, running)
            if check_sweep_node(state, command) is None:
                yield command


def _orphaned(state: State) -> Iterator[ClaimKey | None]:
    """Claims of ended or unknown allocations on nodes that aren't registered.

    An allocation that may still run keeps its claims: its node may not have reported itself yet.
    """
    found: dict[Key, dict[str, set[str]]] = {}
    for node_id in list(state.claimed_node_ids()):
        if state.node(node_id) is not None:
            continue
        for volume in state.volumes_claimed_on(node_id):
            yield None
            key = (volume.namespace, volume.id)
            if key not in found:  # all of its nodes at once: a volume that thousands share may be on thousands
                found[key] = _dead_by_node(state, volume)
            for allocation_id in sorted(found[key].get(node_id, ())):
                yield ClaimKey(volume.namespace, volume.id, allocation_id, node_id)


def _left(state: State) -> Iterator[ClaimKey | None]:
    """Claims whose node exists, but whose allocation was deleted: no report will end them any more.

    Deleting an allocation means that it has ended; Nomad frees such claims, too. A claim that its node is already
    unmounting ends by that node's report.
    """
    deleted: Ordered[str] = Ordered()
    for allocation_id in state.claiming_allocation_ids():
        yield None
        if state.allocation(allocation_id) is None:
            deleted.add(allocation_id)
    for allocation_id in deleted:
        yield None
        for volume in state.volumes_claimed_by(allocation_id):
            held = (claim for claim in claims_of(volume, allocation_id) if claim.state != UNPUBLISHING)
            for node_id in sorted({claim.node_id for claim in held}):
                if state.node(node_id) is not None:
                    yield ClaimKey(volume.namespace, volume.id, allocation_id, node_id)


def _dead_by_node(state: State, volume: Volume) -> dict[str, set[str]]:
    """The allocations that claim the volume and have ended or vanished, by the nodes that their claims name."""
    dead: dict[str, set[str]] = {}
    for by_allocation in (volume.read_claims, volume.write_claims, volume.past_claims):
        for claim in by_allocation.values():
            if not is_alive(state, claim):
                dead.setdefault(claim.node_id, set()).add(claim.allocation_id)
    return dead


# The duties themselves.


SWEEP_EVERY = 60.0
"""Seconds between two sweeps."""
SWEEP_COMMANDS = 60
"""The most commands of one sweep, that is, about one a second."""
_DOWN_AT_ONCE = 64
_DEADLINE = 10.0
_RETRY_AFTER = 5.0
"""Seconds that a command of ours may take, and seconds until a failed one is tried again."""

_log = structlog.get_logger("volstore.leading")


class _Answer(Struct, frozen=True, array_like=True):
    """The leader's answer to a heartbeat: the node is not `known`, it is `down`, or it was `heard`."""

    known: bool
    down: bool = False
    heard: Heard | None = None


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Answer).decode


class Leading:
    """The leader's duties, done while this server leads. `term` returns the term in which it leads, otherwise None.

    `failed` is called with a defect, after which the server must stop. `fence_moved` gets each step of a fence.
    """

    def __init__(
        self,
        registry: Registry,
        heartbeats: Heartbeats,
        *,
        term: Callable[[], int | None],
        node_gc_threshold: float,
        node_gc_running_claims: bool = False,
        failed: Callable[[BaseException], None],
        sweep_every: float = SWEEP_EVERY,
        fence_moved: Callable[[Fence], None] = lambda fence: None,
    ) -> None:
        self._fence_moved = fence_moved
        self._registry = registry
        self._heartbeats = heartbeats
        self._term = term
        self._node_gc_threshold = node_gc_threshold
        self._node_gc_running_claims = node_gc_running_claims
        self._failed = failed
        self._sweep_every = sweep_every
        self._led_term: int | None = None
        self._task: asyncio.Task[None] | None = None
        self._ready = False
        self._going_down: set[str] = set()
        self._noted: tuple[str, ...] = ()
        """The members in our last event."""

    # Callbacks of the log.

    def leadership_changed(self) -> None:
        """Begin or end the duties when this server's role or term changed."""
        term = self._term()
        if term == self._led_term:
            return
        self._led_term = term
        self._end()
        if term is not None:
            self._task = asyncio.get_running_loop().create_task(self._lead())

    def applied(self, events: Iterable[Event]) -> None:
        """Follow the applied changes of nodes: a report is a heartbeat, whichever member received it."""
        if not self._ready:
            return
        for event in events:
            if type(event) is NodeChanged and event.heard:
                self._heartbeats.follow(event.old, event.new, self._registry.state.node_count())
            elif type(event) is Restored:
                self._begin()
            elif type(event) is RowChanged and isinstance(event.new, Fence) and event.new.is_step_after(event.old):
                self._fence_moved(event.new)

    def answer(self, question: bytes) -> bytes | None:
        """Answer a member that received a heartbeat; `question` is the node's ID. None means: retry soon."""
        try:
            id = question.decode()
        except UnicodeDecodeError:
            return _encode(_Answer(known=False))  # The question isn't a valid node ID.
        if not self._ready or id in self._going_down:
            return None
        state = self._registry.state
        node = state.node(id)
        if node is None:
            return _encode(_Answer(known=False))
        ttl = self._heartbeats.hear(id, state.node_count())  # also of one that is down: it must not be fenced
        if node.status == "down":
            return _encode(_Answer(known=True, down=True))
        heard = Heard(round(ttl * 1e9), node.modify_index, state.node_count(), state.index)
        return _encode(_Answer(known=True, heard=heard))

    async def stop(self) -> None:
        task = self._task
        self._end()
        if task is not None:
            await asyncio.gather(task, return_exceptions=True)

    # While this server leads.

    def _end(self) -> None:
        self._ready = False
        self._going_down.clear()
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def _begin(self) -> None:
        state = self._registry.state
        self._heartbeats.begin(state.nodes(), state.node_count())
        self._ready = True

    async def _lead(self) -> None:
        try:
            await self._catch_up()
            self._begin()
            self._noted = ()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._sweep_regularly())
                tasks.create_task(self._fence_regularly())
                await self._watch_heartbeats(tasks)
        except Exception as error:
            self._failed(error)

    async def _catch_up(self) -> None:
        """Wait until everything committed in earlier terms is applied, so that old reports don't count as
        heartbeats."""
        while True:
            try:
                await self._registry.barrier(stale=False, deadline=_later(_DEADLINE))
                return
            except NoLeader:
                continue

    async def _watch_heartbeats(self, tasks: asyncio.TaskGroup) -> None:
        limit = asyncio.Semaphore(_DOWN_AT_ONCE)
        while True:
            await asyncio.sleep(TICK)
            if self._heartbeats.was_paused:
                _log.warning("leader_was_paused", nodes=len(self._heartbeats))
                self._begin()
                continue
            if self._members() != self._noted:
                self._noted = self._members()
                tasks.create_task(self._note())
            for node_id in self._heartbeats.silent():
                tasks.create_task(self._mark_down(node_id, limit))

    def _members(self) -> tuple[str, ...]:
        return tuple(sorted(server.name for server in self._registry.cluster().servers))

    async def _note(self) -> None:
        """Announce this leader and its members in the event stream."""
        with suppress(NoLeader, Overloaded):  # Nothing depends on this event.
            name = self._registry.cluster().name
            await self._registry.submit(NoteLeader(name, self._led_term or 0, self._noted), _later(_DEADLINE))

    async def _mark_down(self, node_id: str, limit: asyncio.Semaphore) -> None:
        async with limit:
            node = self._registry.state.node(node_id)
            if node is None or node.status == "down" or self._heartbeats.waits_for(node_id):
                return
            self._going_down.add(node_id)
            try:
                outcome = await self._registry.submit(
                    SetNodeStatus(node_id, "down", node.modify_index), _later(_DEADLINE)
                )
                if outcome.status == 200:
                    _log.warning("node_missed_heartbeat", node=node_id, name=node.name)
            except (NoLeader, Overloaded):
                self._heartbeats.postpone(node_id, _RETRY_AFTER)
            finally:
                self._going_down.discard(node_id)

    async def _fence_regularly(self) -> None:
        registry = self._registry
        planner = FencePlanner(self._heartbeats, lambda: registry.cluster().servers)
        planner.look_for_outage(registry.state)
        while True:
            await asyncio.sleep(TICK)
            with suppress(NoLeader, Overloaded):  # the next round decides anew
                while (command := planner.next_command(registry.state, registry.log_now())) is not None:
                    if (await registry.submit(command, _later(_DEADLINE))).status != 200:
                        break

    async def _sweep_regularly(self) -> None:
        while True:
            await asyncio.sleep(self._sweep_every)
            await self.sweep()

    async def sweep(self) -> None:
        """Free abandoned nodes and claims, with at most SWEEP_COMMANDS commands."""
        found, until = [], time.perf_counter() + SLICE
        for step in steps(self._registry.state, self._node_gc_threshold, running=self._node_gc_running_claims):
            if step is not None:
                found.append(step)
                if len(found) == SWEEP_COMMANDS:
                    break
            if time.perf_counter() > until:
                await asyncio.sleep(0)
                until = time.perf_counter() + SLICE
        for command in found:
            try:
                outcome = await self._registry.submit(command, _later(_DEADLINE))
            except (NoLeader, Overloaded) as error:
                _log.info("sweep_interrupted", reason=error.text)
                return
            if outcome.status == 200 and isinstance(command, SweepNode):
                _log.info("node_swept", node=command.id)
        if found:
            _log.info("swept", commands=len(found))


async def hear(
    node_id: str, ask: Callable[[bytes, float], Awaitable[bytes]], registry: Registry, deadline: float
) -> Heard:
    """Pass a node's heartbeat on to the leader, and mark the node ready if it was down.

    Raises NoLeader, Overloaded, and ApiError 404 for an unknown node: it must report itself.
    """
    while True:
        answer = _decode(await ask(node_id.encode(), deadline))
        if answer.heard is not None:
            return answer.heard
        if not answer.known:
            raise ApiError(404, "node not found: report it again, with PUT /v1/node/ID")
        # This is refused if the node was removed meanwhile; then the leader's next answer says so.
        await registry.submit(SetNodeStatus(node_id, "ready"), deadline)


def _later(seconds: float) -> float:
    return asyncio.get_running_loop().time() + seconds
