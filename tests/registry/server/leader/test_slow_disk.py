"""A leader hands over because of its disk only if that makes writes quicker. The log is real, and the disks are in
memory."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.api import Role
from cluster.engine import Timing
from tests.cluster.member.group import Members, running
from tests.process.agents import until
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.registry.http.errors import ApiError
from volstore.registry.server.leader.slow_disk import AGAIN_AFTER, leave_when_slow


def handovers(own, others, seconds=60.0, role=Role.LEADER, refusal=None):
    """The successors that a leader asks for, on a virtual clock. An entry arrives every two seconds. `own(n)` is how
    long the leader's sync of entry n takes, and `others` has the time that each other voter needs to confirm it."""
    asked = []

    def status():
        last, age = divmod(asyncio.get_running_loop().time(), 2)
        last = int(last)
        durable = last - (age < own(last))
        matches = {"me": last} | {name: last - (age < needs) if needs else 0 for name, needs in others.items()}
        members = [
            SimpleNamespace(member=SimpleNamespace(name=name, voter=name != "learner"), match_index=match)
            for name, match in matches.items()
        ]
        return SimpleNamespace(
            name="me",
            role=role,
            last_index=last,
            durable_index=durable,
            last_sync_seconds=own(durable),
            members=members,
        )

    async def transfer(name, deadline):
        asked.append(name)
        if refusal:
            raise refusal
        return name

    scheduler = Scheduler()
    task = NodeLoop(scheduler, failed=pytest.fail).create_task(leave_when_slow(status, transfer))
    scheduler.run(seconds)
    assert task.cancel(), task.exception()
    scheduler.run(seconds)
    return asked


@pytest.mark.parametrize(
    ("own", "others", "successors"),
    [
        (0.5, {"a": 0.05, "b": 0.002}, ["b"]),
        (0.5, {"a": 0.002, "b": 0.05, "c": 0.05, "d": 0.5}, ["a"]),
        (0.5, {"a": 0.5, "b": 0.5}, []),
        (0.5, {"a": 0.2, "b": 0.2}, []),
        (0.5, {"a": 0.002, "b": 0.5}, []),
        (0.5, {"a": 0.002, "b": None}, []),
        (0.5, {"a": 0.002, "b": 0.5, "learner": 0.002}, []),
        (0.5, {}, []),
        (0.09, {"a": 0.002, "b": 0.002}, []),
    ],
)
def test_a_leader_leaves_only_for_a_majority_of_much_quicker_disks(own, others, successors):
    assert handovers(lambda _: own, others, seconds=20) == successors


QUICK = {"a": 0.002, "b": 0.002}


def test_a_few_slow_syncs_move_no_leadership():
    assert handovers(lambda entry: 0.5 if entry % 3 else 0.002, QUICK, seconds=30) == []


def test_a_follower_hands_nothing_over():
    assert handovers(lambda _: 0.5, QUICK, role=Role.FOLLOWER) == []


def test_a_server_that_leads_again_waits_before_its_next_handover():
    assert len(handovers(lambda _: 0.5, QUICK, seconds=AGAIN_AFTER)) == 1
    assert len(handovers(lambda _: 0.5, QUICK, seconds=AGAIN_AFTER + 30)) == 2


def test_a_refused_handover_is_tried_again_after_a_pause():
    assert len(handovers(lambda _: 0.5, QUICK, seconds=100, refusal=ApiError(409, "it did not take over"))) == 2


async def test_a_real_leader_with_a_slow_disk_is_replaced():
    async def test(members):
        slow = await members.led()
        name = slow.options.name
        members.disks[name].delay = 0.5

        async def write():
            while True:
                await members.propose(name, b"write")

        tasks = [
            asyncio.create_task(work) for work in (write(), leave_when_slow(slow.status, slow.transfer_leadership))
        ]
        try:
            await until(lambda: members.leader() not in (None, slow))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            members.disks[name].delay = 0

    await running(Members(["s1", "s2", "s3"], timing=Timing(0.05, 1.5, 2.0)), test)
