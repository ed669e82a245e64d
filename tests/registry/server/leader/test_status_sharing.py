"""A server knows the problems of all servers without asking them."""

import time

import msgspec

from tests.registry.api.operator.helpers import NAMES, server, status
from volstore.registry.health.servers.problems import judge
from volstore.registry.health.servers.status import PeerView
from volstore.registry.server.leader import usage_sharing
from volstore.registry.server.leader.status_sharing import KEPT_SECONDS, STATUS, StatusBoard


def found(board, own, later=0.0):
    return {problem.id for problem in judge(own, board.reports(own, time.monotonic() + later)).problems}


def without(*away):
    return tuple(PeerView(server(name, status="failed" if name in away else "alive")) for name in NAMES)


def test_a_follower_learns_of_the_full_disk_of_another_and_then_of_its_silence():
    leader, second, third = StatusBoard(), StatusBoard(), StatusBoard()
    third.tell("s3", status("s3", disk_free_bytes=1), time.monotonic())
    for follower in (third, second):
        question = STATUS.mark + msgspec.msgpack.encode(follower.question(time.monotonic()))
        follower.answered(STATUS.decode(usage_sharing.answer(STATUS, leader, question)), time.monotonic())
    assert found(second, status("s2")) == {"server/s3/full-disk"}
    assert found(second, status("s2", peers=without("s3")), KEPT_SECONDS) == {"server/s3/silent"}


def test_servers_that_have_shared_nothing_yet_are_no_problem():
    assert found(StatusBoard(), status("s2")) == set()


def test_a_server_that_is_alone_knows_that_nobody_leads():
    alone = status("s2", leader="", peers=without("s1", "s3"))
    assert found(StatusBoard(), alone) == {"server/no-leader", "server/s1/silent", "server/s3/silent"}
