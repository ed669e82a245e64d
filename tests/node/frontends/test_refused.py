"""The permanent mounts that come back after a fence."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from volstore.node.frontends.awaited_failovers import AwaitedFailovers
from volstore.node.frontends.claiming import RequestFailed, Update
from volstore.node.holds.refused import PERMANENT, RefusalKeeper, Use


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
    keeper = RefusalKeeper(reconciler, registry, claiming, SimpleNamespace(mount=mount), tmp_path, "boot")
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
