"""Conditions are in the log and in histories; figures go from server to server beside it."""

import time

import pytest

from tests.problems import of_registry, of_volume
from tests.registry.core.attachments.helpers import fleet, release, report, take
from volstore.registry.api.attachments.usage import families
from volstore.registry.api.events.summaries import change_words
from volstore.registry.api.volumes.histories import as_of, changes_of
from volstore.registry.core.attachments.rows import Condition
from volstore.registry.core.usage.commands import ReportConditions
from volstore.registry.health.nodes.problems import VOLUME_ABNORMAL
from volstore.registry.health.storage.board import KEPT_SECONDS, MOST_AT_ONCE, Board, Usage

KEY = ("p", "ext-v", "n1")


def mounted():
    machine = fleet(attaches=False)
    take(machine, "a1")
    report(machine, "n1", "a1")
    return machine


def say(machine, message, node="n1"):
    machine.done(ReportConditions(node, (Condition(*KEY, message),)))


def test_changes_of_a_condition_show_in_health_and_history():
    machine = mounted()
    before, row = machine.state.index, machine.volume("v")
    say(machine, "a stranger's word", node="n2")
    say(machine, "3 bad sectors")
    say(machine, "14 bad sectors")
    state = machine.restored().state
    assert list(of_registry(state, 0)) == list(of_volume(state, row, 0))
    (problem,) = of_registry(state, 0)
    assert (problem.kind, problem.volume_id, problem.text.endswith(": 3 bad sectors")) == (VOLUME_ABNORMAL, "v", True)
    say(machine, "")
    say(machine, "")
    assert not list(of_registry(machine.state, 0))
    words = [change_words(one) for one in changes_of(machine.state, "default", "v") if one.index > before]
    assert words == ["abnormal, says its plugin: 3 bad sectors", "normal again, says its plugin"]
    assert as_of(machine.state, "default", "v", before).write_claims == row.write_claims


def test_a_condition_leaves_with_its_attachment():
    machine = mounted()
    say(machine, "worn")
    release(machine, "a1")
    report(machine)
    say(machine, "late")
    assert "conditions" not in machine.state.counts()


@pytest.mark.parametrize(
    ("usage", "full"),
    [
        (Usage(used_bytes=89, available_bytes=11, total_bytes=100), False),
        (Usage(used_bytes=86, available_bytes=9, total_bytes=100), True),  # the rest is reserved
        (Usage(used_bytes=10, total_bytes=100), False),
        (Usage(total_bytes=100), False),
        (Usage(used_bytes=1, available_bytes=99, used_inodes=10, total_inodes=10), True),
    ],
)
def test_a_volume_is_nearly_full_by_bytes_or_inodes(usage, full):
    assert usage.nearly_full == full


def exchange(follower, leader, now, ahead=0):
    while follower.answered(leader.answer(follower.question(now), now + ahead), now):
        pass


def test_every_server_gets_the_newest_figures_whatever_its_clock_and_whoever_leads():
    first, second, leader = Board(b"1"), Board(b"2"), Board(b"3")
    keys = [("p", f"v{number}", "n1") for number in range(2 * MOST_AT_ONCE + 1)]
    for key in keys:
        first.tell(key, Usage(1), 10)
    second.tell(keys[0], Usage(2), 11)
    for follower in (second, first, second):
        exchange(follower, leader, 12, ahead=5000)
    for board in (first, second):
        assert [board.get(key, 12).usage.used_bytes for key in keys] == [2] + [1] * (len(keys) - 1)
    assert leader.answer(second.question(13), 5013).figures == ()
    restarted = Board(b"4")
    exchange(restarted, first, 14)
    assert restarted.get(keys[-1], 14).at == 10
    assert restarted.get(keys[-1], 10 + KEPT_SECONDS) is None


@pytest.mark.parametrize(("named", "name"), [(True, "v"), (False, "")])
def test_metrics_name_volumes_only_where_that_is_allowed(named, name):
    board = Board(b"")
    board.tell(KEY, Usage(95, 5, 100), time.monotonic())
    found = {one.name: one.samples for one in families(board, mounted().state, named=named)}
    assert [(one.labels["volume"], one.value) for one in found["volstore_volume_used_bytes"]] == [(name, 95)]
    assert [one.value for one in found["volstore_volume_nearly_full"]] == [1]


def test_a_new_holder_shows_the_newest_figures_of_its_disk_and_not_those_of_its_earlier_mount():
    board, (on_a, on_b) = Board(b"1"), (("p", "disk", node) for node in "ab")
    board.tell(on_b, Usage(28), 0)
    board.tell(on_a, Usage(900), 10)
    node, measured = board.newest(on_b, 20)
    assert (node, measured.usage) == ("a", Usage(900))
    board.tell(("p", "another", "a"), Usage(1), 1000)
    assert board.newest(on_b, 1000) is None
    board.tell(on_b, Usage(901), 1001)
    assert board.newest(on_b, 1002)[0] == "b"
