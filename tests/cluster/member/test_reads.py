"""Linearizable reads share questions to the leader, and cost nothing any more once nobody waits for them."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from cluster.api import NoLeader, ReadMode
from tests.cluster.member.group import STEADY, Members, later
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


class Delay:
    """Stops a member's clock, and holds back the messages that arrive for it, unless they are of the kind `but`."""

    def __init__(self, log, but=None):
        log._local._timer.cancel()
        transport, self.held = log._local.transport, []
        self._deliver = deliver = transport._on_message
        transport._on_message = lambda *came: deliver(*came) if came[1][0] == but else self.held.append(came)

    def has(self, kind):
        return [(peer, frame) for peer, frame in self.held if frame[0] == kind]

    def deliver(self, kind):
        for peer, frame in self.has(kind):
            self._deliver(peer, frame)


async def test_a_restarted_member_takes_no_answer_to_a_question_of_its_earlier_run() -> None:
    """A leader's machine is paused during a round, and its clock with it. It wakes deposed, and ends that round."""
    five = Members(["s1", "s2", "s3", "s4", "s5"], timing=STEADY)
    await five.start()
    try:
        paused = await five.led()
        old, reader, writer, *_ = sorted(five.logs, key=lambda name: five[name] is not paused)
        await five.propose(reader, b"early", 60)
        at_paused = Delay(paused, but="read?")
        with pytest.raises(NoLeader):
            await five[reader].read_barrier(ReadMode.LINEARIZABLE, later(0.01))
        rounds = paused._local.engine._leadership._reads
        await until(lambda: sum(ack[2] == rounds._round for _, ack in at_paused.has("ack")) == 2, what="the round")
        await five.stop(reader)
        await five.start(reader)
        await five.propose(reader, b"again", 60)  # This waits for another leader.
        if five[reader]._local.engine.leads:  # A leader would ask nobody.
            await five[reader].transfer_leadership(writer, later(60))
        await until(lambda: reader in paused._local.transport.connected(), what="the old leader sees the new run")

        at_reader = Delay(five[reader])
        await five.propose(writer, b"late", 60)
        read = asyncio.create_task(five[reader].read_barrier(ReadMode.LINEARIZABLE, later(60)))
        await until(lambda: at_reader.has("read"), what="the new leader's answer")
        at_reader.held.clear()
        at_paused.deliver("ack")
        await until(lambda: at_reader.has("read"), what="the old leader's answer")
        assert at_reader.has("read")[0][0] == old
        at_reader.deliver("read")
        await asyncio.sleep(0.01)
        assert not read.done(), five.machines[reader].items
        read.cancel()
    finally:
        await five.stop()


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
