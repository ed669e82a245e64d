"""A round for reads goes to only as many voters as a majority needs, and a silent voter delays reads only briefly."""

import pytest

from cluster.api import Member
from cluster.engine import CONFIGURATION
from tests.cluster.raft.engines import TIMING, Conversation, entry


def read(talk):
    """Begin a read on the leader "a". Returns the list that gets the answer, and the members that are asked."""
    answers = []
    talk["a"].read(talk.now, answers.append)
    return answers, "".join(message.peer for message in talk["a"].outbox)


@pytest.mark.parametrize(("names", "asked"), [("a", ""), ("ab", "b"), ("abc", "b"), ("abcd", "bc"), ("abcde", "bc")])
async def test_a_round_goes_to_just_enough_voters(names, asked):
    talk = Conversation(names)
    leader = await talk.elect("a")
    answers, peers = read(talk)
    assert (peers, bool(answers)) == (asked, not asked)
    await talk.deliver(2)
    assert answers == [leader.commit_index]


@pytest.mark.parametrize("order", ["bcx", "xcb"])
async def test_a_round_goes_to_the_voter_that_answered_first_and_to_no_learner(order):
    talk = Conversation("abc")
    leader = await talk.elect("a")
    talk.join("x")
    leader.append(talk.now, bytes([CONFIGURATION]) + leader.configuration.with_learner(Member("x", "x:1")).encode())
    await talk.deliver(6)
    leader.send_round()
    for peer in order:
        talk.now += 0.001
        await talk.deliver(only=peer)
        await talk.deliver(only="a")
    assert read(talk)[1] == order.replace("x", "")[0]


async def test_a_round_goes_to_no_voter_that_is_disconnected():
    talk = Conversation("abc")
    (await talk.elect("a")).peers_changed(talk.now, {"c"})
    assert read(talk)[1] == "c"


@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.parametrize("phase", [0.01, 0.5, 0.99])
async def test_a_silent_voter_delays_reads_by_less_than_a_heartbeat_and_is_not_asked_again(names, phase):
    """A member ticks three times in a heartbeat. The first tick comes `phase` of that time after the reads."""
    talk = Conversation(names)
    leader = await talk.elect("a")
    leader.send_round()
    await talk.deliver(2)
    talk.cut.add(("a", "b"))
    began, (first, _), (second, _) = talk.now, read(talk), read(talk)
    await talk.deliver(2)
    assert first == second == []
    for ticks in range(3):
        talk.now = began + (phase + ticks) * TIMING.heartbeat / 3
        leader.tick(talk.now)
        await talk.deliver(4)
    assert first == second == [leader.commit_index]
    assert "b" not in read(talk)[1]


async def test_reads_without_a_pause_keep_no_heartbeat_from_the_other_members():
    talk = Conversation("abc")
    leader = await talk.elect("a")
    for _ in range(40):
        talk.now += TIMING.heartbeat / 4
        read(talk)
        leader.tick(talk.now)
        await talk.deliver(2)
        assert talk.now - talk["c"].last_contact <= TIMING.heartbeat


async def test_a_member_that_asks_learns_the_commit_index_though_the_round_leaves_it_out():
    talk = Conversation("abcde")
    leader = await talk.elect("a")
    index, answers = leader.append(talk.now, entry("x")), []
    await talk.deliver(2)
    leader.read_for(talk.now, "e", answers.append)
    assert "e" not in [message.peer for message in leader.outbox]
    await talk.deliver(3)
    assert (answers, talk["e"].commit_index) == ([index], index)
