"""Linearizable reads share questions to the leader, and cost nothing any more once nobody waits for them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from cluster.api import NoLeader, ReadMode
from tests.cluster.member.group import Members, later
from tests.process.agents import until


@pytest.fixture
async def three() -> AsyncIterator[Members]:
    members = Members(["s1", "s2", "s3"])
    await members.start()
    yield members
    await members.stop()


@pytest.mark.parametrize("leads", [True, False])
async def test_reads_that_wait_at_one_moment_share_a_question(three: Members, leads: bool) -> None:
    leader = await three.led()
    await three.propose(leader.options.name, b"x")
    log = leader if leads else next(log for log in three.logs.values() if log is not leader)
    questions = log._local.reads
    first = questions._question
    barriers = await asyncio.gather(*(log.read_barrier(ReadMode.LINEARIZABLE, later(5)) for _ in range(2000)))
    assert all(barrier.known_leader for barrier in barriers)
    assert 1 <= questions._question - first < 20  # one, but for one that took so long that it was put again


@pytest.mark.parametrize("leads", [True, False])
async def test_a_read_that_has_waited_takes_the_round_of_a_later_read_only(three: Members, leads: bool) -> None:
    leader = await three.led()
    log = leader if leads else next(log for log in three.logs.values() if log is not leader)
    before = later(-0.01)
    await log.read_barrier(ReadMode.LINEARIZABLE, later(60))
    after = later(0)
    await three.stop(*[name for name in three.logs if name != log.options.name])
    assert (await log.read_barrier(ReadMode.LINEARIZABLE, later(0.05), began=before)).known_leader
    with pytest.raises(NoLeader):
        await log.read_barrier(ReadMode.LINEARIZABLE, later(0.05), began=after)


async def test_a_read_on_a_follower_costs_the_leader_no_round(three: Members) -> None:
    leader = await three.led()
    follower = next(log for log in three.logs.values() if log is not leader)
    await three.propose(leader.options.name, b"x")
    rounds = leader._local.engine._leadership._reads
    before = rounds._round
    await follower.read_barrier(ReadMode.LINEARIZABLE, later(20))
    assert (three.machines[follower.options.name].items, rounds._round) == ([b"x"], before)


async def test_reads_that_gave_up_without_a_leader_are_forgotten(three: Members) -> None:
    leader = await three.led()
    await three.stop(*[name for name in three.logs if name != leader.options.name])
    for _ in range(3):
        reads = [leader.read_barrier(ReadMode.LINEARIZABLE, later(0.05)) for _ in range(100)]
        assert {type(end) for end in await asyncio.gather(*reads, return_exceptions=True)} == {NoLeader}
    questions = leader._local.reads
    await until(lambda: not questions._waiting and not questions._asked, what="no reader is remembered")


@pytest.mark.parametrize("stopped", [False, True])
async def test_each_read_ends_at_its_own_deadline(three: Members, stopped: bool) -> None:
    leader = await three.led()
    await three.stop(*[name for name in three.logs if stopped or name != leader.options.name])

    async def read(deadline: float) -> None:
        with pytest.raises(NoLeader):
            await leader.read_barrier(ReadMode.LINEARIZABLE, deadline)
        assert later(0.002) >= deadline  # timers count in milliseconds

    patient, left, *others = [asyncio.create_task(read(later(seconds))) for seconds in (3600, 0.02, 0.1, 0.05, 0.051)]
    await asyncio.sleep(0)
    left.cancel()
    await asyncio.gather(*others)
    assert patient.cancel()
