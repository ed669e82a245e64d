"""An idle node agent frees its garbage, although it makes too few objects to start Python's collector."""

import asyncio
import gc
import weakref

from volstore.hosts.node import __main__ as program


class Cycle:
    def __init__(self):
        self.itself = self


async def test_an_idle_node_agent_frees_cycles_again_and_again(monkeypatch):
    freed = []

    async def idle(settings):
        notices = asyncio.Queue()
        for number in range(3):
            weakref.finalize(Cycle(), notices.put_nowait, number)
            freed.append(await asyncio.wait_for(notices.get(), 30))

    monkeypatch.setattr(program, "run", idle)
    monkeypatch.setattr(program, "_COLLECT_SECONDS", 0.001)
    gc.disable()
    try:
        await program._run(None)
    finally:
        gc.enable()
    assert freed == [0, 1, 2]
