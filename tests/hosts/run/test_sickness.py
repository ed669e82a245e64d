"""What a run concludes from its checks, on the host of model.py. A host that says it is stuck may be switched off."""

import errno
from dataclasses import replace

import pytest

from tests.hosts.run.model import HEALTH, TWO_VOLUMES
from tests.hosts.run.model_docker import BY_PATH, COMPOSE, OF_PROJECT
from volstore.hosts.run.checks import NOT_PASSED
from volstore.hosts.run.service import NOT_STARTED
from volstore.protocol.service_events import AILING, FAILED, RECOVERED, STUCK, WELL
from volstore.protocol.service_states import MAINTENANCE, RUNNING

HANGS = None


@pytest.fixture(autouse=True)
def _short_times(host):
    """Even virtual seconds cost work, because a run looks at its clocks several times in each."""
    host.replace(STORAGE_INTERVAL=1, STUCK_SECONDS=2, BROKEN_STUCK_SECONDS=4, UNKILLABLE_SECONDS=6, _DYING_SECONDS=0.1)
    host.replace(WELL_SECONDS=3, PEER_SECONDS=4, RELEASE_SECONDS=1)


# The storage


@pytest.mark.parametrize(
    ("error", "relief", "leaves"),
    [
        (errno.EIO, "", True),
        (errno.EROFS, "", True),
        (errno.ENOSPC, "b", False),
        (HANGS, "b", True),
        (HANGS, "", False),
    ],
)
def test_dead_storage_ends_the_turn_but_a_hang_only_if_a_standby_could_take_over(host, error, relief, leaves):
    host.start(told={"Relief": relief}, storage_seconds=2)
    host.storage["db"] = error
    host.wait(3.5)
    ends = [(end["Event"], end["MayStay"]) for end in host.agent.asked("turn-over")]
    assert (ends, host.has_released) == ([(FAILED, False)] * leaves, leaves)


@pytest.mark.parametrize(("first", "later"), [(errno.EIO, 0), (errno.EROFS, errno.EROFS)])
def test_neither_a_single_error_nor_a_read_only_mount_is_a_fault(host, first, later):
    host.storage["db"] = first
    host.start(storage_seconds=2)
    host.storage["db"] = later
    host.wait(2)
    assert (host.command.lives, host.agent.events) == (True, [])


def test_a_slow_write_is_reported_at_half_time_with_the_ways_of_its_own_volume_and_is_withdrawn(host):
    host.storage["logs"] = HANGS
    host.start(storage_seconds=2, **TWO_VOLUMES)
    host.wait(0.75)
    assert host.agent.events == []
    host.wait(0.75)
    assert (host.agent.events, host.agent.asked("report")[-1]["Ways"]) == ([AILING], ["way to /srv/logs"])
    host.named("write")[1].end(0)
    host.wait(0.5)
    assert (host.agent.events, host.command.lives) == ([AILING, RECOVERED], True)


def test_a_command_gets_little_time_to_stop_on_dead_storage(host):
    host.storage["db"] = errno.EIO
    host.start(storage_seconds=2, stop_seconds=60)
    host.command.at_sigterm = None
    host.wait(2.25)
    assert host.command.lives
    host.wait(0.5)
    assert not host.command.lives


@pytest.mark.parametrize("error", [errno.EIO, HANGS])
def test_the_storage_is_blamed_if_it_is_dead_when_the_command_ends(host, error):
    host.start(told={"Relief": ""}, storage_seconds=2, **TWO_VOLUMES)
    host.storage["logs"] = error
    host.command.end(0)
    host.wait(2.5)
    event, text = host.turn_over("Event", "Text")
    assert (event, "of logs" in text, host.has_released) == (FAILED, True, True)
    assert not any(each.lives for each in host.processes), "a write would keep the volume mounted"


def test_a_sick_host_does_not_offer_to_stay_although_no_server_has_heard_of_its_sickness(host):
    host.storage["db"], host.agent.silent = HANGS, {"report"}
    host.start(told={"Relief": ""}, storage_seconds=1)
    host.agent.take()
    host.wait(1.25)
    assert host.turn_over("MayStay") == (False,)


def test_a_host_gets_stuck_even_in_a_maintenance_and_without_a_command(host):
    host.storage["db"], host.agent.silent = HANGS, {"end-hold"}
    host.start(told={"State": MAINTENANCE}, storage_seconds=1)
    host.agent.take()
    host.wait(3)
    assert host.agent.events == [AILING, STUCK]


@pytest.mark.parametrize(("error", "stuck_at"), [(HANGS, 2 + 2), (errno.EIO, 0.5 + 4)])
def test_a_host_is_stuck_while_dead_storage_keeps_the_volume_from_leaving(host, error, stuck_at):
    host.storage["db"], host.agent.silent = error, {"end-hold"}
    host.start(storage_seconds=2, **TWO_VOLUMES)
    host.wait(stuck_at - 0.25)
    assert host.agent.events == [AILING]
    host.wait(0.75)
    assert host.agent.events == [AILING, STUCK]
    host.storage["db"] = 0
    host.wait(2)
    assert host.agent.events == [AILING, STUCK, RECOVERED]


def test_a_run_on_a_sick_host_stays_to_report_that_and_piles_up_no_writes(host):
    host.storage["db"], host.agent.silent = HANGS, {"end-hold"}
    host.start(storage_seconds=1)
    host.named("write")[0].is_unkillable = True
    host.command.end(1)
    host.wait(5)
    assert (host.agent.events, host.run.done(), len(host.named("write"))) == ([AILING, STUCK], False, 1)
    host.agent.answer("end-hold")
    assert host.run.result() == 1


def test_a_write_to_the_bare_directory_is_no_recovery(host):
    host.storage["db"], host.agent.silent = errno.EIO, {"end-hold"}
    host.start(storage_seconds=2)
    host.wait(1.5)
    host.storage["db"], host.mounts = 0, []
    host.wait(2)
    assert host.agent.events == [AILING]


def test_a_host_that_has_not_tried_to_give_the_volume_up_is_never_stuck(host):
    host.storage["db"] = HANGS
    host.start(told={"Relief": ""}, storage_seconds=1)
    host.wait(6)
    assert STUCK not in host.agent.events


def test_a_slow_release_alone_is_no_sickness(host):
    host.agent.silent = {"end-hold"}
    host.start(storage_seconds=2)
    host.agent.take()
    host.wait(7)
    assert host.agent.events == []


@pytest.mark.parametrize("cause", ["storage", "command"])
def test_the_time_without_a_server_does_not_count_towards_being_stuck(host, cause):
    host.storage["db"], host.agent.silent = HANGS if cause == "storage" else 0, {"end-hold", "report"}
    host.start(storage_seconds=1, stop_seconds=0)
    host.command.is_unkillable = cause == "command"
    host.agent.take()
    host.wait(6)
    host.agent.answer("report")
    host.wait(1.75)
    assert host.agent.events == [AILING]
    host.wait(0.5)
    assert host.agent.events == [AILING, STUCK]


def test_a_run_whose_command_outlives_sigkill_exits_only_after_saying_that_it_is_stuck(host):
    host.start(stop_seconds=0)
    host.command.is_unkillable = True
    host.signal()
    for seconds, events in ((2.75, []), (0.5, [AILING]), (2.5, [AILING]), (0.75, [AILING, STUCK])):
        assert not host.run.done()
        host.wait(seconds)
        assert host.agent.events == events
    assert (host.run.result(), host.has_released) == (-9, False)


def test_a_frozen_volume_excuses_both_a_write_that_hangs_and_a_command_that_does_not_die(host):
    host.storage["db"] = HANGS
    host.start(told={"Frozen": {"db": True}}, storage_seconds=1, stop_seconds=0)
    host.command.is_unkillable = True
    host.agent.take()
    host.wait(7)
    assert host.agent.events == []


@pytest.mark.parametrize(("volume", "ends_at"), [("db", 4 + 1), ("logs", 1)])
def test_only_a_replicated_volume_gets_time_to_wait_for_its_other_copy(host, volume, ends_at):
    host.storage[volume] = HANGS
    host.start(told={"Frozen": {"db": False}}, storage_seconds=1, **TWO_VOLUMES)
    host.wait(ends_at - 0.25)
    assert host.command.lives
    host.wait(0.5)
    assert not host.command.lives


# The health check


def test_a_service_without_a_check_is_ready_soon_and_well_much_later(host):
    host.start()
    assert host.agent.standing["Unready"] == NOT_STARTED
    host.wait(3)
    assert (host.agent.standing["Unready"], host.agent.events) == ("", [])
    host.wait(1)
    assert host.agent.events == [WELL]
    host.agent.take()
    assert host.agent.standing["Unready"] == NOT_STARTED


def test_only_checks_that_pass_in_a_row_make_a_service_well_and_single_failures_do_no_harm(host):
    host.start(**HEALTH)
    host.wait(0.25)
    assert host.agent.standing["Unready"] == NOT_PASSED
    for status in (0, 1, 0, 1, 0, 0, 0):
        host.exits["check"] = status
        host.wait(1)
        assert (host.agent.standing["Unready"], host.agent.events) == ("", [])
    host.wait(1.25)
    assert host.agent.events == [WELL]


@pytest.mark.parametrize(("status", "seconds"), [(1, 1), (HANGS, 2), (OSError(errno.ENOMEM, "no"), 1)])
def test_failed_checks_end_the_turn_but_do_not_make_the_host_sick(host, status, seconds):
    host.exits["check"] = status
    host.start(told={"Frozen": {"db": False}}, storage_seconds=2, **HEALTH)
    host.wait(seconds)
    assert (host.command.lives, host.agent.standing["IsFailing"]) == (True, True)
    host.wait(seconds)
    assert (host.turn_over("Event", "MayStay"), host.agent.events, host.run.done()) == ((FAILED, True), [], False)
    assert host.turn_over("Text")[0].startswith("its health check")


@pytest.mark.parametrize(("first", "ends_at"), [(1, 5), (0, 3)])
def test_the_start_period_excuses_failures_until_a_check_has_passed(host, first, ends_at):
    host.exits["check"] = first
    host.start(health=replace(HEALTH["health"], start_period=2.5))
    host.wait(1)
    assert not host.agent.standing["IsFailing"]
    host.exits["check"] = 1
    host.wait(ends_at - 1.25)
    assert host.command.lives
    host.wait(0.25)
    assert not host.command.lives


@pytest.mark.parametrize(("since", "checks", "lives"), [(-1, 0, True), (29, 3, True), (31, 2, False)])
def test_a_backups_pause_excuses_the_service_for_a_while(host, since, checks, lives):
    host.exits["check"], host.seconds_since_backup = 1, since
    host.start(**HEALTH)
    host.wait(3)
    assert (len(host.named("check")), host.command.lives) == (checks, lives)


@pytest.mark.parametrize(
    ("frozen", "write", "is_excused"), [({"db": True}, 0, True), ({"db": False}, HANGS, True), ({}, HANGS, False)]
)
def test_a_replicated_volume_that_stalls_excuses_failed_checks(host, frozen, write, is_excused):
    host.replace(STORAGE_INTERVAL=60)
    host.start(told={"Frozen": frozen}, storage_seconds=60, **HEALTH)
    host.exits["check"], host.storage["db"] = 1, write
    host.wait(5.5)
    assert (host.command.lives, host.agent.standing["IsFailing"]) == (is_excused, not is_excused)


@pytest.mark.parametrize("cause", ["compose", "restart", "crash"])
def test_failed_checks_are_excused_by_the_owners_work_on_the_containers_but_not_by_a_crash(host, cause):
    host.start(COMPOSE, health=replace(HEALTH["health"], start_period=10))
    container = host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    host.wait(1.5)
    host.exits["check"], host.owner_runs_compose = 1, cause == "compose"
    if cause != "compose":
        container.start()
        container.restarts += cause == "crash"
    host.wait(2)
    assert host.has_released == (cause == "crash")


@pytest.mark.parametrize("failing", ["check", "storage"])
def test_no_check_ends_a_turn_during_a_maintenance(host, failing):
    host.start(storage_seconds=2, **HEALTH)
    host.wait(1)
    host.agent.tell(State=MAINTENANCE)
    host.exits["check"], host.storage["db"] = (1, 0) if failing == "check" else (0, errno.EIO)
    host.wait(3)
    assert (host.command.lives, host.agent.standing["Unready"]) == (True, NOT_PASSED)
    host.agent.tell(State=RUNNING)
    host.wait(2)
    assert (host.turn_over("Event"), host.starts) == ((FAILED,), 1)
