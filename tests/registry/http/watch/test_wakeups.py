"""A law: a waiter is answered after any change of its answer, and hardly ever otherwise."""

import asyncio
import json

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.registry.http.registry import InProcessRegistry
from tests.registry.http.watch.changes import BEGINNING, STEPS, Restore
from tests.simulation.front import NoTurns
from volstore.registry.api.claims import allocations
from volstore.registry.api.nodes import endpoints as nodes
from volstore.registry.api.nodes import plugins
from volstore.registry.api.volumes import endpoints as volumes
from volstore.registry.api.volumes.id_list import NAMES
from volstore.registry.api.volumes.views import VolumeRenderer
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocationsAnywhere
from volstore.registry.core.commands import Command
from volstore.registry.core.nodes.commands import DeleteNode, ReportNode, SetNodeStatus
from volstore.registry.http.json.parameters import Parameters
from volstore.registry.http.json.replies import Reply
from volstore.registry.http.limits.capacity import WaitersOfCallers
from volstore.registry.http.server.call import Call, Service
from volstore.registry.http.server.declaration import Endpoint
from volstore.registry.http.server.pipeline import Pipeline
from volstore.registry.http.server.settings import Caches, HttpSettings

FILTERS = ("", "namespace=*", "prefix=a", "plugin_id=p", "plugin_id=q1", "node_id=n", "prefix=b&plugin_id=q")
A_PAGE = "type=csi&per_page=1"
"""Pages wake with their whole list: only rendering shows which rows are on the page."""

QUESTIONS: list[tuple[Endpoint, str, tuple[str, ...]]] = [
    *((volumes.LIST, f"type=csi&{filters}", ()) for filters in FILTERS),
    (volumes.LIST, A_PAGE, ()),
    *((volumes.READ, "", (id,)) for id in ("a1", "a2", "b1", "none")),
    (plugins.LIST, "type=csi", ()),
    *((plugins.READ, "", (id,)) for id in ("p1", "q1")),
    *((nodes.LIST, f"prefix={prefix}", ()) for prefix in ("", "n1", "m")),
    *((nodes.READ, "", (id,)) for id in ("n1", "n2")),
    *((allocations.LIST, filters, ()) for filters in ("", "prefix=w1", "namespace=other", "namespace=*&prefix=w")),
    *((allocations.READ, "", (id,)) for id in ("w1", "none")),
]


NODE_STATUSES = st.sampled_from(["ready", "down"])
UNLISTED = (ReportNode, SetNodeStatus, DeleteNode, PutAllocationsAnywhere, DeleteAllocation)


@given(st.lists(STEPS, min_size=1, max_size=12))
@settings(max_examples=150, deadline=None)
def test_a_client_that_waits_is_answered_at_every_change_of_the_answer_and_at_hardly_another(
    steps: list[Command | Restore],
) -> None:
    asyncio.run(_play(steps))


async def _play(steps: list[Command | Restore]) -> None:
    registry = InProcessRegistry()
    renderer = VolumeRenderer()
    service = Service(registry, HttpSettings(), Caches(renderer))
    service.scheduler.work = NoTurns(
        lambda waiting: 0
    )  # On a busy machine, real turns rest longer than `_settle` waits.
    pipeline = Pipeline(lambda: 0.0, WaitersOfCallers(0))

    async def ask(question: tuple[Endpoint, str, tuple[str, ...]], index: int) -> Reply:
        endpoint, query, ids = question
        return await pipeline.run(endpoint, Call(service, Parameters(f"{query}&index={index}&wait=10m"), ids))

    for command in BEGINNING:
        registry.apply(command)
    for step in steps:
        before = [_body(await ask(question, 0)) for question in QUESTIONS]
        waiting = [asyncio.create_task(ask(question, registry.state.index)) for question in QUESTIONS]
        await _settle()
        assert len(registry.watch) == len(waiting)
        if isinstance(step, Restore):
            registry.restore()
        else:
            registry.apply(step)
        await _settle()
        after = [_body(await ask(question, 0)) for question in QUESTIONS]
        for question, task, old, new in zip(QUESTIONS, waiting, before, after, strict=True):
            # A plugin's version and an allocation show in a volume's own answer but in no list; both wait for the
            # volume's one touch.
            more = question[1] == A_PAGE or (question[0] is volumes.LIST and isinstance(step, UNLISTED))
            assert task.done() == (old != new) or (task.done() and more), (question[0].name, *question[1:], step)
            if task.done():
                assert _body(task.result()) == new
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)
        assert len(registry.watch) == 0


@given(st.lists(STEPS, min_size=1, max_size=12))
@settings(max_examples=60, deadline=None)
def test_a_copy_of_the_names_follows_and_is_woken_only_by_volumes_that_come_or_go(
    steps: list[Command | Restore],
) -> None:
    asyncio.run(_follow_names(steps))


async def _follow_names(steps: list[Command | Restore]) -> None:
    registry = InProcessRegistry()
    service = Service(registry, HttpSettings(), Caches())
    service.scheduler.work = NoTurns(lambda waiting: 0)
    pipeline = Pipeline(lambda: 0.0, WaitersOfCallers(0))

    async def ask(index: int, wait: str) -> tuple[set[str], set[str], bool]:
        reply = await pipeline.run(NAMES, Call(service, Parameters(f"index={index}&wait={wait}"), ()))
        news = json.loads(_body(reply)[1])
        return set(news["Added"]), set(news["Removed"]), news["Whole"]

    for command in BEGINNING:
        registry.apply(command)
    first, began = {"a1", "b1"}, registry.state.index
    copy = first
    for step in steps:
        waiting = asyncio.create_task(ask(registry.state.index, "10m"))
        await _settle()
        registry.restore() if isinstance(step, Restore) else registry.apply(step)
        await _settle()
        now = {volume.id for volume in registry.state.newest_volumes()}
        assert await ask(0, "10m") == (now, set(), True)
        assert waiting.done() == (now != copy), step
        if waiting.done():
            assert waiting.result() == (now - copy, copy - now, False)
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
        copy = now
    added, removed, _ = await ask(began, "1ms")
    assert (first - removed) | added == copy


def _body(reply: Reply) -> tuple[int, bytes]:
    return reply.status, reply.json.raw if reply.json is not None else reply.text.encode()


async def _settle() -> None:
    """Let everything that can go on go on: a wake-up takes a few turns of the loop, and no time."""
    for _ in range(12):
        await asyncio.sleep(0)
