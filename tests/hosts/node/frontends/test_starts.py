"""When a waiting run may start its service. test_turns.py checks how the facts are gathered."""

import math

import pytest

from volstore.hosts.node.frontends.starts import (
    COMPARE_SECONDS,
    Decision,
    Do,
    Facts,
    LeftClaim,
    LeftHold,
    OnHost,
    decide,
)
from volstore.protocol.phrases import NOT_ANSWERED
from volstore.protocol.work import Inventory, Service, Standby

NOW = 100.0
STUCK_HOLD = LeftHold(is_own=True, problem="busy", is_at_path=True, may_have_processes=False)
STAYING, LEAVING, REFUSED = LeftClaim(True, ""), LeftClaim(False, ""), LeftClaim(False, "refused")
HELD, UNMOUNT_FAILS = OnHost([STUCK_HOLD], [STAYING]), OnHost(claims=[REFUSED], unmount_has_failed=True)
PARKED, KILLED = OnHost(claims=[LEAVING], is_parked=True), OnHost(claims=[STAYING], is_unfinished=True)
START = Decision(Do.START, kept_since=math.inf)


def row(state="called", *, holder="", obstacle="", **service):
    names = {"namespace": "default", "volume_id": "db", "run_id": "r"}
    return Standby(**names, state=state, holder=holder, obstacle=obstacle, service=Service(**service))


def decided(**changes):
    """Decide about a run that the queue has called, on a host that has nothing of the service."""
    facts = Facts(
        volume="db",
        now=NOW,
        row=row(),
        heard_at=NOW,
        host=OnHost(),
        has_container=None,
        has_mounts=False,
        has_cgroup=True,
        has_barrier=False,
        problem="",
        patience=2,
        kept_since=0,
        due_since=NOW,
        quiet_until=0,
    )
    return decide(facts._replace(**changes))


@pytest.mark.parametrize("host", [OnHost(), OnHost(claims=[STAYING]), OnHost(is_unfinished=True)])
def test_a_called_run_starts_without_a_search_if_no_turn_has_left_anything(host):
    assert decided(host=host) == START


def test_without_a_place_in_the_queue_only_a_parked_service_starts():
    assert decided(row=None) == Decision(Do.STAND_BY, NOT_ANSWERED)
    assert decided(row=None, host=HELD, has_container=False, problem="no leader") == Decision(Do.STAND_BY, "no leader")
    assert decided(row=None, host=PARKED, has_container=False) == START


@pytest.mark.parametrize("host", [OnHost(), HELD, UNMOUNT_FAILS, PARKED])
def test_nothing_starts_while_another_node_has_the_volume(host):
    decision = decided(row=row("waiting", holder="b"), host=host, has_container=False)
    assert decision == Decision(Do.STAND_BY, "db is on node b", kept_since=math.inf)


def test_a_host_with_an_obstacle_says_what_keeps_the_volume():
    unfit = row("waiting", obstacle="it is drained")
    assert decided(row=unfit).why == "db is free; this host can't take it, as it is drained"
    why = "db hasn't left this host yet: refused; the service can't start here, as it is drained"
    assert decided(row=unfit, host=UNMOUNT_FAILS) == Decision(Do.STAND_BY, why, kept_since=math.inf)


@pytest.mark.parametrize("host", [HELD, UNMOUNT_FAILS, PARKED, KILLED])
def test_a_start_beside_what_a_turn_has_left_needs_a_search_that_finds_no_container(host):
    assert [decided(host=host, has_container=found).do for found in (None, True, False)] == [
        Do.SEARCH,
        Do.WAIT,
        Do.START,
    ]


def test_a_barrier_spares_the_search_only_if_nothing_is_stuck():
    steps = [decided(host=host, has_barrier=True).do for host in (PARKED, KILLED, HELD, UNMOUNT_FAILS)]
    assert steps == [Do.START, Do.START, Do.SEARCH, Do.SEARCH]


@pytest.mark.parametrize(
    "host",
    [
        OnHost([STUCK_HOLD._replace(problem="")], [REFUSED], unmount_has_failed=True),
        OnHost([STUCK_HOLD._replace(is_at_path=False)]),
        OnHost([STUCK_HOLD, STUCK_HOLD._replace(may_have_processes=True)]),
        OnHost([STUCK_HOLD._replace(may_have_processes=True)], [LEAVING], is_parked=True),
        OnHost(claims=[STAYING, LEAVING]),
    ],
)
def test_a_run_waits_for_a_volume_that_may_still_leave_or_be_written(host):
    decision = decided(host=host, has_container=False)
    assert (decision.do, decision.kept_since) == (Do.WAIT, None)


def test_a_hold_of_an_earlier_run_is_named_unless_there_is_a_better_reason():
    earlier = STUCK_HOLD._replace(is_own=False, may_have_processes=True)
    assert decided(host=OnHost([earlier])).why == "db hasn't left this host yet: busy"
    assert (
        decided(host=OnHost([earlier._replace(problem="")])).why == "an earlier volstore run still has db on this host"
    )


@pytest.mark.parametrize(
    ("kept_since", "do", "since"), [(math.inf, Do.WAIT, NOW), (98.5, Do.WAIT, 98.5), (98, Do.SEARCH, 98)]
)
def test_the_search_waits_until_the_volume_has_been_stuck_for_a_while(kept_since, do, since):
    assert decided(host=HELD, kept_since=kept_since) == Decision(do, "db hasn't left this host yet: busy", since)


def test_a_container_makes_that_wait_begin_again():
    assert decided(host=HELD, has_container=True).kept_since == NOW


@pytest.mark.parametrize(
    ("host", "state", "do"),
    [(HELD, "called", Do.WAIT), (UNMOUNT_FAILS, "waiting", Do.WAIT), (UNMOUNT_FAILS, "called", Do.START)],
)
def test_a_run_without_a_cgroup_takes_over_no_hold_and_asks_for_no_turn(host, state, do):
    assert decided(host=host, row=row(state), has_cgroup=False, has_container=False).do == do


@pytest.mark.parametrize("host", [HELD, OnHost([STUCK_HOLD]), OnHost(claims=[STAYING]), PARKED])
def test_a_sick_host_starts_only_after_the_volume_has_left(host):
    assert decided(row=row(is_sick=True), host=host, has_container=False).do == Do.WAIT
    assert decided(row=row(is_sick=True)) == START


def test_a_run_that_is_not_called_reports_a_volume_that_has_stayed():
    waiting = {"row": row("waiting"), "has_container": False}
    assert decided(**waiting) == Decision(Do.WAIT, "db goes to another standby first")
    assert decided(**waiting, host=HELD) == Decision(Do.SAY_KEPT, "db goes to another standby first")
    assert decided(**waiting, host=KILLED, has_cgroup=False).do == Do.WAIT
    assert decided(**waiting, host=PARKED) == START


@pytest.mark.parametrize(
    ("facts", "waits"),
    [
        ({"due_since": NOW - COMPARE_SECONDS + 1}, True),
        ({"due_since": NOW - COMPARE_SECONDS}, False),
        ({"row": row(inventory=Inventory())}, False),
        ({"row": row(was_here=True)}, False),
    ],
)
def test_a_first_start_waits_a_while_for_the_comparison_of_its_compose_file(facts, waits):
    assert decided(has_mounts=True, **facts).do == (Do.WAIT if waits else Do.START)


@pytest.mark.parametrize(
    ("facts", "waits"),
    [
        ({"heard_at": NOW - 4}, True),
        ({"heard_at": NOW - 5}, False),
        ({"heard_at": 0, "quiet_until": NOW + 1}, True),
        ({"row": row(), "quiet_until": NOW + 1}, False),
    ],
)
def test_a_failing_service_starts_after_its_pause(facts, waits):
    failing = {"row": row(failures=3, pause_ns=5 * 10**9)}
    assert decided(**failing | facts).do == (Do.WAIT if waits else Do.START)
