"""The application's objective is met only by samples within its limits."""

import pytest

from volstore.drill.checks.application import felt
from volstore.drill.record import Call, Wait, Way


def waits(way=Way.CLIENT, number=1, answers=5, **seconds):
    return [Wait(number, "pause of s1", way, call, 3.0, seconds.get(call, 0.1), answers) for call in Call]


@pytest.mark.parametrize(
    ("way", "call", "limit"),
    [
        ("client", "write", 2),
        ("client", "read", 2),
        ("client", "watch", 5),
        ("proxy", "read", 10),
        ("proxy", "watch", 10),
    ],
)
def test_each_call_has_its_limit(way, call, limit):
    def outage(seconds):
        return felt(waits(Way(way), **{call: seconds}), [], [Way(way)], 1, 2.0)[0]

    assert outage(limit).passed
    missed = outage(limit + 0.001)
    assert not missed.passed
    assert missed.history == [f"a {call} waited {limit + 0.001:.3f} s from 3.000 s on, after pause of s1"]


@pytest.mark.parametrize(
    ("found", "faults"),
    [([], 0), ([], 1), (waits(answers=0), 1), (waits()[:2], 1), (waits(), 2), (waits(Way.PROXY), 1)],
)
def test_an_objective_without_samples_is_never_met(found, faults):
    outage = felt(found, [], [Way.CLIENT], faults, 2.0)[0]
    assert not outage.passed
    assert "an objective without samples isn't met" in outage.detail


def test_a_proxy_without_samples_fails_beside_a_good_client():
    assert [check.passed for check in felt(waits(), [], list(Way), 1, 2.0)] == [True, False, True]


def test_an_error_of_the_client_fails_however_short_the_wait():
    outage, errors = felt(waits(), ["a write failed: refused"], [Way.CLIENT], 1, 2.0)
    assert (outage.passed, errors.passed, errors.history) == (True, False, ["a write failed: refused"])


def test_without_an_objective_everything_is_shown_and_nothing_is_judged():
    checks = felt(waits(write=60.0), ["a write failed"], [Way.CLIENT], 1, None)
    assert all(check.passed and "not judged" in check.detail for check in checks)
    assert "write 60.000 s" in checks[0].detail
