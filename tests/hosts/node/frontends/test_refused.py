"""Refused uses that come back: permanent mounts after a fence, and containers that stand by."""

import asyncio
from types import SimpleNamespace

import pytest

from volstore.hosts.node.frontends.awaited_failovers import AwaitedFailovers
from volstore.hosts.node.frontends.claiming import RequestFailed, Update
from volstore.hosts.node.holds import hold_starters, refused
from volstore.hosts.node.holds.left_containers import LeftContainers
from volstore.hosts.node.holds.refused import PERMANENT, RefusalKeeper, Use
from volstore.protocol.refusals import TAKEN


@pytest.mark.parametrize("is_unmounted", [False, True])
async def test_a_failed_comeback_is_tried_again_unless_somebody_has_unmounted_it(tmp_path, is_unmounted):
    began, may_fail, failed = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def mount(wanted):
        yield Update("step", "claimed")
        began.set()
        await may_fail.wait()
        failed.set()
        raise RequestFailed("it was released meanwhile")

    reconciler = SimpleNamespace(work=object(), news=asyncio.Event().wait)
    registry = SimpleNamespace(identity=SimpleNamespace(id="n1"), known=asyncio.Event())
    claiming = SimpleNamespace(problem=lambda: "", failovers=AwaitedFailovers())
    keeper = RefusalKeeper(
        reconciler,
        registry,
        claiming,
        SimpleNamespace(mount=mount),
        tmp_path,
        "boot",
        LeftContainers(tmp_path / "left"),
    )
    use = Use(PERMANENT, "/srv/db", "default", "db1")
    keeper.note(use, RequestFailed("the fence of this node has ended the mount"))
    keeper.succeeded(use)  # This makes it due at once.
    running = asyncio.create_task(keeper.run())
    try:
        async with asyncio.timeout(60):
            await began.wait()
            if is_unmounted:
                assert keeper.give_up_permanent("/srv/db", "default")
            may_fail.set()
            await failed.wait()
        assert keeper.give_up_permanent("/srv/db", "default") is not is_unmounted
    finally:
        running.cancel()
        await asyncio.wait((running,))


async def test_a_container_stands_by_until_its_volume_stays_free_or_its_holder_is_lost(tmp_path, monkeypatch):
    """Each item of `answers` is one look at the volume. The container is refused again whenever it is started."""
    monkeypatch.setattr(refused, "WATCH_SECONDS", 0)
    monkeypatch.setattr(refused, "LOOK_SECONDS", 0.001)
    taken, free, lost = (["b"], False), ([], False), (["b"], True)
    answers, started_at, done = [taken, free, taken, free, free, taken, lost, taken], [], asyncio.Event()
    use, refusal = Use("docker", "db1", "default", "db1"), RequestFailed("b has it", TAKEN)

    async def summary(namespace, volume):
        if not answers:
            done.set()
            await asyncio.Event().wait()
        holders, is_lost = answers.pop(0)
        return SimpleNamespace(holders=holders, holder_is_lost=is_lost)

    async def refused_containers(engine, name, but):
        return ["db"]

    async def start_containers(engine, names):
        started_at.append(8 - len(answers))
        keeper.note(use, refusal)
        raise hold_starters.NotAnswered("it was refused")

    async def send(method, path, body):
        reports.append(body["Uses"])

    monkeypatch.setattr(hold_starters, "refused_containers", refused_containers)
    monkeypatch.setattr(hold_starters, "start_containers", start_containers)
    reports, known = [], asyncio.Event()
    known.set()
    parts = (
        SimpleNamespace(work=object(), news=asyncio.Event().wait),
        SimpleNamespace(identity=SimpleNamespace(id="n1"), known=known, done=send),
        SimpleNamespace(problem=lambda: "", failovers=AwaitedFailovers(), summary=summary),
    )
    RefusalKeeper(*parts, None, tmp_path, "boot", LeftContainers(tmp_path / "left")).note(use, refusal)
    keeper = RefusalKeeper(
        *parts, None, tmp_path, "boot", LeftContainers(tmp_path / "left")
    )  # The node agent has restarted.
    running = asyncio.create_task(keeper.run())
    try:
        await asyncio.wait_for(done.wait(), 60)
    finally:
        running.cancel()
        await asyncio.wait((running,))
    assert (started_at, reports[-1]) == ([5, 7], [{"Namespace": "default", "VolumeID": "db1"}])
