"""When a member asks for another address, and when its request is forgotten."""

import pytest

from cluster.api import LogError, Member
from cluster.member.peers import MOVES_TO, Moves
from cluster.raft.membership import Configuration

FIRST = Configuration((Member("a", "a:1", b"a"), Member("b", "b:1", b"b")))


def test_a_node_asks_until_it_has_arrived_and_undoes_no_later_move() -> None:
    card: dict[str, str] = {}
    moves = Moves("a", "a:2", card)
    moves.follow(None, FIRST)
    assert (card, moves.asked_by("a")) == ({MOVES_TO: "a:2"}, "a:2")
    arrived = FIRST.moved("a", "a:2")
    moves.follow(FIRST, arrived)
    moves.follow(arrived, FIRST)
    assert (card, moves.asked_by("a")) == ({}, "")


def test_a_request_ends_with_a_move_or_a_removal_of_its_member_only() -> None:
    for changed, left in ((FIRST.moved("b", "b:3"), ""), (FIRST.without("b"), ""), (FIRST.moved("a", "a:2"), "b:2")):
        moves = Moves("a", "a:1", {})
        moves.heard("b", {MOVES_TO: "b:2"})
        moves.follow(FIRST, changed)
        assert moves.asked_by("b") == left


def test_a_member_that_is_back_at_its_old_address_asks_no_more() -> None:
    moves = Moves("a", "a:1", {})
    moves.heard("b", {MOVES_TO: "b:2"})
    moves.heard("b", {})
    assert moves.asked_by("b") == ""


def test_a_member_gets_the_address_of_another_only_in_a_trade() -> None:
    moves = Moves("a", "a:1", {})
    for asked in ("", "b:1", "b:2"):
        moves.heard("b", {MOVES_TO: asked})
        with pytest.raises(LogError, match="belongs to another member"):
            moves.made(FIRST, "a", "b:1")
    moves.heard("b", {MOVES_TO: "a:1"})
    assert moves.made(FIRST, "a", "b:1").members == (Member("a", "b:1", b"a"), Member("b", "a:1", b"b"))
