"""Which of the fence attempts in its work a node runs, and what it reports."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from volstore.hosts.node.fencing import FenceWork
from volstore.hosts.node.plugins.fence_programs import FAILED, OFF, ON, FenceResult
from volstore.protocol.work import FenceAttempt, FenceDevice, Fencing, Switch, Work

NOW, LEASE = 100, 30


def attempt(number=1, **more):
    device = FenceDevice(node_id="a", program="fence_virsh", groups=[[Switch(program="fence_virsh")]])
    return FenceAttempt(id="f", attempt=number, device=device, lease_ns=LEASE * 10**9, **more)


class Node:
    """Also stands in for the fence program of a host whose state is `power`."""

    def __init__(self, power=ON, *, obeys=True):
        self.power, self.obeys, self.switched = power, obeys, []

    async def run(self, switch, action, seconds):
        if action != "status":
            self.switched.append((action, seconds))
            self.power = action if self.obeys else self.power
        return FenceResult(self.power)

    async def reports(self, *works, age=LEASE - 1):
        """Give the node each list of attempts, `age` seconds after the servers have sent it."""
        registry = SimpleNamespace(done=AsyncMock())
        part = FenceWork(registry, self, None, lambda: NOW)
        running = asyncio.create_task(part.run())
        for attempts in works:
            await part.take_work(Work(index=1, fencing=Fencing(attempts=attempts)), NOW - age)
            for _ in range(10):  # Nothing here waits, so a few turns of the loop do all the work.
                await asyncio.sleep(0)
        assert running.cancel()
        await asyncio.wait([running])
        bodies = [call.args[2] for call in registry.done.call_args_list]
        return [(body["Attempt"], body["Result"], body["Unanswered"]) for body in bodies]


async def test_each_attempt_runs_once_and_a_host_that_stays_on_is_reported_as_on():
    node = Node(obeys=False)
    assert await node.reports([], [attempt()], [attempt()], [attempt(2)]) == [(1, ON, False), (2, ON, False)]
    assert node.switched == [(OFF, 1)] * 2


async def test_an_attempt_that_an_earlier_node_agent_may_have_run_stays_in_doubt():
    node = Node()
    assert await node.reports([attempt()], [attempt(2)]) == [(1, FAILED, True), (2, OFF, False)]
    assert node.switched == [(OFF, 1)]


async def test_a_lease_counts_from_the_servers_answer():
    node = Node()
    assert (await node.reports([], [attempt()], age=LEASE), node.switched) == ([(1, FAILED, False)], [])


@pytest.mark.parametrize(("was_cut", "result"), [(True, OFF), (False, FAILED)])
async def test_a_guest_that_may_be_suspended_is_off_only_if_the_servers_know_of_a_cut(was_cut, result):
    assert await Node(OFF, obeys=False).reports([], [attempt(was_cut=was_cut)]) == [(1, result, False)]
