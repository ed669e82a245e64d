"""The checks know claims, releases and `cas`, and find a late copy that changes something."""

import pytest

from tests.drill.histories import EXCLUSIVE, LINEARIZABLE, ONCE, History, holds
from volstore.drill.checks.history import failed
from volstore.drill.checks.outage import outages
from volstore.drill.record import Event, Kind
from volstore.protocol.refusals import LEAVING, TAKEN


@pytest.fixture
def history():
    made = History()
    made.register("v1", 1)
    return made


def test_claims_that_take_turns_pass_with_their_refusals(history):
    history.answered(Kind.CLAIM, 200, allocation="A", index=2)
    history.answered(Kind.CLAIM, 409, allocation="B", reason=TAKEN)
    history.answered(Kind.DEREGISTER, 409)
    history.answered(Kind.RELEASE, 200, allocation="B", index=2)
    history.read("v1", 2, allocation="A")
    history.answered(Kind.RELEASE, 200, allocation="A", index=3)
    history.answered(Kind.CLAIM, 200, allocation="B", index=4)
    assert history.violations(holds(a=("v1", 4, "B"))) == []
    assert history.violations(holds(a=("v1", 4))) == [EXCLUSIVE]
    assert failed(history.requests, []) == []


def test_named_claims_that_take_turns_pass_with_their_refusals(history):
    first = history.answered(Kind.CLAIM, 200, allocation="C/1", index=2)
    history.answered(Kind.CLAIM, 409, allocation="C/?", reason=TAKEN)
    history.answered(Kind.CLAIM, 409, allocation="D/?", reason=TAKEN, takes_over=True)
    history.answered(Kind.CLAIM, 409, allocation="A", reason=TAKEN)
    history.answered(Kind.CLAIM, 200, allocation="C/2", index=6, takes_over=True)
    history.answered(Kind.CLAIM, 200, allocation="C/1", index=2, repeats=first.number)
    history.answered(Kind.RELEASE, 404, allocation="C/1")
    history.answered(Kind.RELEASE, 200, allocation="C/2", index=9)
    history.answered(Kind.CLAIM, None, allocation="D/?")
    history.read("v1", 10, allocation="D/3")
    assert history.violations(holds(a=("v1", 10, "D/3"))) == []
    assert history.violations(holds(a=("v1", 10, "C/2"))) == [EXCLUSIVE]


@pytest.mark.parametrize(
    ("kind", "wrong", "at_the_end"),
    [
        (Kind.CLAIM, {"allocation": "C/6"}, "C/6"),
        (Kind.CLAIM, {"allocation": "D/6", "takes_over": True}, "D/6"),
        (Kind.CLAIM, {"allocation": "C/4", "takes_over": True}, "C/4"),
        (Kind.CLAIM, {"allocation": "C/5", "takes_over": True}, "C/5"),
        (Kind.CLAIM, {"allocation": "C/6", "repeats": 2}, "C/5"),
        (Kind.RELEASE, {"allocation": "C/4"}, None),
    ],
)
def test_a_second_holder_a_number_that_does_not_grow_and_a_late_release_are_found(history, kind, wrong, at_the_end):
    history.answered(Kind.CLAIM, 200, allocation="C/5", index=2)
    history.answered(kind, 200, index=3, **wrong)
    assert history.violations(holds(a=("v1", 3, at_the_end))) == [EXCLUSIVE]


def test_a_late_copy_of_a_release_must_not_free_a_later_claim(history):
    first = history.answered(Kind.RELEASE, 200, allocation="A", index=1)
    history.answered(Kind.CLAIM, 200, allocation="A", index=2)
    history.answered(Kind.RELEASE, 200, allocation="A", index=3, repeats=first.number)
    assert history.violations(holds(a=("v1", 2, "A"))) == []
    history.answered(Kind.CLAIM, 200, allocation="B", index=4)
    check = history.judged(holds(a=("v1", 4, "B")))[EXCLUSIVE]
    assert not check.passed
    assert any("releases a for A (repeats request 2)" in line for line in check.history)
    assert "claims a for B" in check.history[-1]


def test_a_release_that_made_a_deregister_possible_must_not_be_refused(history):
    history.answered(Kind.CLAIM, 200, allocation="A", index=2)
    history.answered(Kind.RELEASE, 404, allocation="A", end=9.0)
    history.deregister(4)
    assert history.violations(holds()) == [EXCLUSIVE]


def test_the_copy_of_an_acknowledged_release_must_not_be_refused(history):
    first = history.answered(Kind.RELEASE, 200, allocation="A", index=2)
    history.deregister(3)
    history.answered(Kind.RELEASE, 404, allocation="A", repeats=first.number)
    assert history.violations(holds()) == [ONCE]


@pytest.mark.parametrize("holder", [(), ("A",)])
def test_a_claim_without_an_answer_may_have_been_taken_or_not(history, holder):
    history.answered(Kind.CLAIM, None, allocation="A")
    assert history.violations(holds(a=("v1", 2, *holder))) == []


@pytest.mark.parametrize(("reason", "seconds"), [(TAKEN, 0.5), (LEAVING, 0.5), ("", 1.5)])
def test_a_claim_of_a_taken_volume_is_an_answer_and_no_outage(history, reason, seconds):
    history.answered(Kind.CLAIM, 409, allocation="A", reason=reason)
    history.register("v2", 2)
    (writes,) = outages(history.requests, [Event(0.0, "fault", "kill")], [], 3.5)
    assert writes.seconds == seconds


def test_a_volume_without_a_claim_is_not_in_use(history):
    history.answered(Kind.DEREGISTER, 409)
    assert history.violations(holds(a=("v1", 1))) == [EXCLUSIVE]


def test_a_claim_that_is_refused_for_another_reason_is_a_failed_request(history):
    refused = history.answered(Kind.CLAIM, 409, allocation="A", error="unschedulable")
    assert history.violations(holds(a=("v1", 1))) == []
    assert failed(history.requests, []) == [refused]


@pytest.mark.parametrize("kind", [Kind.REGISTER_CAS, Kind.DEREGISTER_CAS])
@pytest.mark.parametrize(
    ("expects", "status", "is_right"),
    [("v2", 200, True), ("v2", 409, False), ("v1", 409, True), ("v1", 200, False), (None, 200, False)],
)
def test_cas_succeeds_on_the_current_value_and_only_there(history, kind, expects, status, is_right):
    history.register("v2", 2)
    value = "v3" if kind is Kind.REGISTER_CAS else None
    history.answered(kind, status, expects=expects, value=value, index=3)
    final = holds(a=("v2", 2)) if status == 409 else holds(a=("v3", 3)) if value else holds()
    assert history.violations(final) == ([] if is_right else [LINEARIZABLE])


@pytest.mark.parametrize(("turn", "violations"), [((2.6, 3.9), []), ((2.6, 2.9), [EXCLUSIVE])])
def test_a_turn_comes_only_when_the_volume_is_free(history, turn, violations):
    history.answered(Kind.CLAIM, 200, allocation="C/1", index=2)
    history.answered(Kind.RELEASE, 200, allocation="C/1", index=3)
    history.answered(Kind.CLAIM, 200, allocation="D/2", index=4, turn=turn)
    assert history.violations(holds(a=("v1", 4, "D/2"))) == violations
