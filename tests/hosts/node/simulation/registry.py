"""The registry as an agent meets it: the real state machine and its real answers, over a network that delays, cuts and
repeats. A request may arrive even if its sender gave up."""

import asyncio
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

import msgspec

from tests.hosts.node.simulation.computers import Computer
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.reports import HostReport, Outcome
from volstore.protocol.work import Work
from volstore.registry.api.attachments import endpoints as node_agents
from volstore.registry.core.attachments.commands import ReportOutcome
from volstore.registry.core.commands import Command
from volstore.registry.core.store.outcomes import Outcome as Applied
from volstore.registry.http.json.reader import at_once
from volstore.registry.http.json.replies import Reply

if TYPE_CHECKING:
    from tests.hosts.node.simulation.world import World

POLL_SECONDS, ANSWER_SECONDS = 60.0, 15.0


class Link:
    """One agent's way to the registry. `cut`: nothing passes."""

    def __init__(self, world: World, computer: Computer) -> None:
        self._world = world
        self._computer = computer
        self.cut = False

    async def _pass(self) -> None:
        """One way of a message. Raises RegistryUnavailable after the time that it takes to notice."""
        await asyncio.sleep(self._world.draw.choice((0.001, 0.01, 0.01, 0.5)))
        if self.cut:
            await asyncio.sleep(ANSWER_SECONDS)
            raise RegistryUnavailable("no way to it")

    async def poll(self, index: int) -> Work:
        world, loop = self._world, asyncio.get_running_loop()
        await self._pass()
        asked_at = loop.time()
        question = node_agents.ReadWork(self._computer.name, asked_at, loop.time, world.log_now)
        end = asked_at + POLL_SECONDS
        # Clocks are computed here, and round.
        while index and not question.changed_since(world.state, index) and loop.time() < end - 0.001:
            await world.changed(loop, end - loop.time())
        if world.state.attachments.host(self._computer.name) is None:
            raise RegistryUnavailable("this node isn't known")
        work = msgspec.json.decode(_now(question.answer(world.state, None)).json.raw, type=Work)  # type: ignore[arg-type, union-attr]  # it asks no other member
        await self._pass()
        return work

    async def attachments(self, report: HostReport) -> None:
        body = msgspec.json.encode(report)
        self._world.rules.no_secret(body, "a report")
        command = at_once(node_agents._read_report(body))
        applied = await self._send(msgspec.structs.replace(command, node_id=self._computer.name))
        if applied.status >= 300:
            raise RegistryUnavailable(applied.text)

    async def outcome(self, operation_id: str, outcome: Outcome) -> bool:
        body = msgspec.json.encode(outcome)
        self._world.rules.no_secret(body, "an outcome")
        read = node_agents._OUTCOME.of(body)
        context = read.result.get("publish_context") or {}
        command = ReportOutcome(operation_id, read.attempt, read.code, read.message, context, read.unanswered)
        applied = await self._send(command)
        return applied.status < 300

    async def _send(self, command: Command) -> Applied:
        world, loop = self._world, asyncio.get_running_loop()
        if self.cut:
            await self._pass()
        answered: asyncio.Future[Applied] = loop.create_future()

        def arrive() -> None:
            applied = world.do(command)
            loop.call_soon(_settle, answered, applied)

        # It may wait for a leader, and be applied after its sender has sent something newer.
        world.later(world.draw.choice((0.001, 0.01, 0.01, 0.1, 0.1, 20.0) if world.faulty else (0.01,)), arrive)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                applied = await answered
        except TimeoutError:
            raise RegistryUnavailable("no answer") from None
        await self._pass()
        return applied


def _settle(future: asyncio.Future[Applied], applied: Applied) -> None:
    if not future.done():
        future.set_result(applied)


def _now(answer: Coroutine[Any, Any, Reply]) -> Reply:
    """The result of a coroutine that never waits."""
    try:
        answer.send(None)
    except StopIteration as end:
        reply: Reply = end.value
        return reply
    raise AssertionError("the answer waits for something")
