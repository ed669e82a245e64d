"""How the parts of the node agent get their work, and how they end."""

import asyncio

import pytest

from volstore.hosts.node.frontends.mounting import once
from volstore.hosts.node.parts import WorkFeed, run_until
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.work import Work


class Idle:
    ended = False

    async def run(self):
        try:
            await asyncio.Event().wait()
        finally:
            self.ended = True


class Taker(Idle):
    def __init__(self, name, taken, refuses=()):
        self.name, self.taken, self.refuses = name, taken, list(refuses)

    async def take_work(self, work, answered_at):
        self.taken.append((self.name, work.index, answered_at))
        if work.index in self.refuses:
            self.refuses.remove(work.index)
            raise RegistryUnavailable("no answer")


async def test_a_part_gets_the_work_only_after_all_earlier_parts_have_taken_it():
    taken, stop = [], asyncio.Event()

    class Servers:
        async def poll(self, index):
            if index == 2:
                stop.set()
                await asyncio.Event().wait()
            return Work(index=index + 1, held_ns=2 * 10**9)

    parts = [Taker("first", taken, refuses=[2]), Idle(), Taker("last", taken)]
    async with asyncio.timeout(60):
        await run_until(stop, [*parts, WorkFeed(Servers(), parts, lambda: 0, clock=lambda: 5)])
    assert taken == [("first", 1, 7), ("last", 1, 7), ("first", 2, 7), ("first", 2, 7), ("last", 2, 7)]
    assert all(part.ended for part in parts)


async def test_the_failure_of_one_part_stops_the_others_and_is_raised():
    class Broken:
        async def run(self):
            raise KeyError("x")

    other = Idle()
    with pytest.raises(KeyError):
        async with asyncio.timeout(60):
            await run_until(asyncio.Event(), [other, Broken()])
    assert other.ended


async def test_a_background_release_stops_the_node_agent_only_for_a_mistake_in_the_program():
    async def fail(error):
        raise error

    class Releases(Idle):
        async def run(self):
            await asyncio.wait([once({}, "a1", lambda: fail(RegistryUnavailable("no answer")))])
            once({}, "a2", lambda: fail(KeyError("x")))
            await super().run()

    with pytest.raises(KeyError):
        async with asyncio.timeout(60):
            await run_until(asyncio.Event(), [Releases()])
