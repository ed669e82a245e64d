"""The decisions of a turn, each by a table."""

from signal import SIGINT, SIGTERM

import pytest

from volstore.hosts.run.decisions import End, Situation, Step, end_of, is_companion, is_gone, must_stop, step_to_start
from volstore.protocol.service_events import ENDED, FAILED


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, Step.CLEAR),
        ({"is_clear": True}, Step.START),
        ({"is_unsettled": True}, Step.WAIT_FOR_SERVER),
        ({"is_clear": True, "is_unsettled": True}, Step.WAIT_FOR_SERVER),
        ({"state": "maintenance", "is_unsettled": True}, Step.WAIT_FOR_SERVER),
        ({"state": "maintenance"}, Step.WAIT_FOR_OWNER),
        ({"is_clear": True, "state": "maintenance"}, Step.WAIT_FOR_OWNER),
        ({"is_clear": True, "state": "stopped"}, Step.END),
        ({"is_clear": True, "is_fenced": True, "is_unsettled": True}, Step.END),
        ({"is_clear": True, "is_taken": True, "state": "maintenance"}, Step.END),
        ({"is_clear": True, "has_failed": True}, Step.END),
        ({"is_clear": True, "ending": SIGINT}, Step.END),
    ],
)
def test_may_the_command_start(facts, expected):
    assert step_to_start(Situation(**facts)) is expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, False),
        ({"state": "maintenance"}, False),
        ({"is_unsettled": True}, False),
        ({"ending": SIGINT}, False),
        ({"ending": SIGTERM}, True),
        ({"state": "stopped"}, True),
        ({"is_taken": True}, True),
        ({"is_fenced": True}, True),
        ({"has_failed": True}, True),
    ],
)
def test_must_a_running_command_stop(facts, expected):
    assert must_stop(Situation(has_command=True, **facts)) is expected


@pytest.mark.parametrize(
    ("status", "has_processes", "has_containers", "is_root", "expected"),
    [
        (0, False, False, True, True),
        (-9, False, False, False, True),
        (None, False, False, True, False),
        (0, True, False, False, False),
        (0, False, True, True, False),
        (0, False, True, False, True),
    ],
)
def test_is_the_service_gone(status, has_processes, has_containers, is_root, expected):
    assert is_gone(status, has_processes=has_processes, has_containers=has_containers, is_root=is_root) is expected


@pytest.mark.parametrize(
    ("facts", "status", "text", "is_stopped", "expected"),
    [
        ({}, 0, "how", False, (0, ENDED, "how", False)),
        ({}, 3, "how", False, (3, FAILED, "how", False)),
        ({}, 3, "check", True, (None, FAILED, "check", False)),
        ({}, 3, "", True, (None, "", "", False)),
        ({"ending": SIGTERM}, 3, "check", True, (3, "", "", False)),
        ({"is_taken": True}, 3, "check", True, (None, "", "", True)),
        ({"is_fenced": True}, -9, "how", False, (None, "", "", True)),
        ({"state": "stopped", "ending": SIGTERM}, 3, "", True, (3, "", "", True)),
    ],
)
def test_how_has_the_turn_ended(facts, status, text, is_stopped, expected):
    assert end_of(Situation(**facts), status, text, is_stopped=is_stopped) == End(*expected)


@pytest.mark.parametrize(
    ("name", "image_id", "known", "is_in_doubt", "expected"),
    [
        ("browser", "b1", {"postgres", "a1"}, False, True),
        ("browser", "b1", set(), False, True),
        ("b", "b1", set(), False, True),
        ("browser", "b1", set(), True, False),
        ("postgres", "a0", {"postgres", "a1"}, False, False),
        ("renamed", "a1", {"postgres", "a1"}, False, False),
        ("a", "a0", {"postgres", "a1"}, False, False),
    ],
)
def test_is_a_container_a_companion(name, image_id, known, is_in_doubt, expected):
    assert is_companion(name, image_id, known, is_in_doubt=is_in_doubt) is expected
