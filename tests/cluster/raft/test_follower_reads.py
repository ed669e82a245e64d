"""A leader answers a follower's read without a round if the two are a majority, and in no other case."""

import pytest

from cluster.api import Member
from cluster.engine import CONFIGURATION
from tests.cluster.raft.engines import Conversation, entry


def ask(talk, peer):
    """Let `peer` ask the member "a" for a read index. The list gets the answer."""
    answers = []
    talk["a"].read_for(talk.now, peer, answers.append)
    return answers


def change(talk, configuration):
    talk["a"].append(talk.now, bytes([CONFIGURATION]) + configuration.encode())


@pytest.mark.parametrize(("names", "at_once"), [("ab", True), ("abc", True), ("abcd", False), ("abcde", False)])
async def test_a_voter_needs_no_round_among_two_or_three_voters(names, at_once):
    talk = Conversation(names)
    leader = await talk.elect("a")
    answers = ask(talk, "b")
    assert (bool(answers), any(message.frame[0] == "app" for message in leader.outbox)) == (at_once, not at_once)
    await talk.deliver(2)
    assert answers == [leader.commit_index]


@pytest.mark.parametrize(("names", "at_once"), [("a", True), ("ab", False), ("abc", False)])
async def test_a_learner_needs_a_round_unless_the_leader_is_the_only_voter(names, at_once):
    talk = Conversation(names)
    leader = await talk.elect("a")
    talk.join("x")
    change(talk, leader.configuration.with_learner(Member("x", "x:1")))
    await talk.deliver(6)
    answers = ask(talk, "x")
    assert bool(answers) == at_once
    await talk.deliver(2)
    assert answers == [leader.commit_index]


async def test_the_latest_configuration_counts_before_it_is_committed():
    talk = Conversation("abc")
    leader = await talk.elect("a")
    talk.join("x")
    change(talk, leader.configuration.without("c"))
    assert (ask(talk, "b"), ask(talk, "c")) == ([leader.commit_index], [])
    await talk.deliver(4)
    change(talk, leader.configuration.with_learner(Member("x", "x:1")))
    await talk.deliver(6)
    change(talk, leader.configuration.with_voter("x", b"x" * 8))
    assert ask(talk, "x") == [leader.commit_index]


async def test_a_new_leader_answers_only_after_it_has_committed_in_its_term():
    talk = Conversation("abc")
    talk["a"].campaign_now(talk.now)
    await talk.deliver(4)
    assert (talk["a"].leads, talk["a"].takes_proposals) == (True, False)
    answers = ask(talk, "b")
    assert answers == []
    await talk.deliver(6)
    assert answers == [talk["a"].led_from]


async def test_a_former_leader_gives_no_index():
    talk = Conversation("abc")
    (await talk.elect("a")).step_down(talk.now)
    assert ask(talk, "b") == [None]


async def test_the_follower_learns_with_the_answer_that_the_index_is_committed():
    """Otherwise the read would wait for the leader's next message."""
    talk = Conversation("abc")
    leader = await talk.elect("a")
    index = leader.append(talk.now, entry("x"))
    await talk.deliver(2)
    assert (talk["b"].commit_index, ask(talk, "b")) == (index - 1, [index])
    await talk.deliver()
    assert talk["b"].commit_index == index


@pytest.mark.parametrize(
    ("sender", "frame", "leader"),
    [
        ("c", ["vote?", 2, 9, 1, False, True], None),
        ("c", ["vote?", 2, 0, 0, False, True], None),
        ("c", ["vote", 2, False, False], None),
        ("c", ["ack", 2, 1, False, 0], None),
        ("a", ["now", 1], None),
        ("c", ["app", 2, 1, 0, 0, 0, [], None], "c"),
        ("c", ["app", 2, 1, 9, 2, 0, [], None], "c"),
    ],
)
async def test_a_member_that_enters_a_later_term_no_longer_has_its_former_leader_to_ask(sender, frame, leader):
    """The former leader would count the member's question as a proof that it still leads."""
    talk = Conversation("abc")
    await talk.elect("a")
    follower = talk["b"]
    assert (follower.term, follower.leader) == (1, "a")
    follower.receive(talk.now, sender, frame)
    assert (follower.term, follower.leader) == (2, leader)
    follower.receive(talk.now, "a", ["app", 1, 9, 0, 0, 0, [], None])
    assert follower.leader == leader
