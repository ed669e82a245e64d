"""A run that was fenced, or may have been, must not act beside the next host. The host is that of model.py."""

import signal

import pytest

from tests.hosts.run.model import ADDRESS, HEALTH, HOOKS, TWO_VOLUMES
from tests.hosts.run.model_docker import BY_NAME, BY_PATH, COMPOSE, OF_PROJECT
from volstore.protocol.service_states import MAINTENANCE, RUNNING

FENCED = {"Kind": "fenced", "Text": "this node was fenced"}


@pytest.fixture(autouse=True)
def _silent_servers(host):
    host.agent.silent = {"confirm"}


@pytest.mark.parametrize("told_by", ["queue", "hold"])
def test_a_fence_kills_the_service_at_once_and_runs_no_hook(host, told_by):
    host.start(**ADDRESS, **HOOKS)
    host.docker.run("pg", BY_PATH)
    if told_by == "queue":
        host.agent.tell(**FENCED)
    else:
        host.agent.take("revoked")
    assert sorted(host.after("start command")) == ["kill command", "kill pg", "release db", "remove address"]
    assert host.turn_over("Event", "Taken", "MayStay", "WasKilled") == ("", True, False, True)
    host.agent.tell(Kind="turn", Turn=1)
    assert (host.starts, host.command.lives) == (2, True)


@pytest.mark.parametrize("frozen", [{}, {"db": False}], ids=["shared", "replicated"])
def test_a_fence_removes_the_address_without_waiting_for_the_command_to_die(host, frozen):
    host.start(told={"Frozen": frozen}, **ADDRESS)
    host.command.is_unkillable = True
    host.agent.tell(**FENCED)
    assert host.after("start command") == ["remove address"]


@pytest.mark.parametrize("slow", ["command", "on-stop", "engine"])
def test_a_fence_cuts_an_orderly_stop_short(host, slow):
    host.exits["on-stop"] = None
    host.start("docker run pg", **HOOKS)
    host.command.at_sigterm, host.docker.hangs = 0 if slow == "on-stop" else None, slow == "engine"
    host.agent.take()
    assert not host.has_released
    host.agent.tell(**FENCED)
    assert host.deeds[-2:] == ["kill on-stop" if slow == "on-stop" else "kill command", "release db"]


@pytest.mark.parametrize("name", ["command", "on-start"])
def test_a_kill_just_before_the_news_of_a_fence_is_no_crash(host, name):
    host.exits[name] = -signal.SIGKILL
    host.start(**HOOKS)
    host.agent.tell(**FENCED)
    assert (host.after(f"start {name}"), host.turn_over("Event"), host.run.done()) == (["release db"], ("",), False)


@pytest.mark.parametrize(("seconds", "is_frozen"), [(4.5, False), (5.5, True)])
@pytest.mark.parametrize("stops_clock", [True, False])
def test_a_standstill_counts_from_five_seconds_on_either_clock(host, seconds, is_frozen, stops_clock):
    host.start()
    host.stand_still(seconds, stops_clock=stops_clock)
    assert host.command.is_frozen == is_frozen


def test_after_a_standstill_the_whole_service_is_held_back_until_a_server_answers(host):
    host.start(storage_seconds=4, **ADDRESS, **HOOKS, **HEALTH)
    parts = [host.command, *host.named("on-start"), host.docker.run("pg", BY_PATH)]
    paused = host.docker.run("paused by its owner", BY_PATH)
    paused.freeze()
    processes = len(host.processes)
    host.stand_still()
    assert all(each.is_frozen for each in parts)
    parts.append(host.docker.run("late", BY_PATH))
    host.wait(6)
    assert all(each.is_frozen for each in parts)
    assert (host.after("start command"), len(host.processes)) == (["remove address"], processes), "no check runs"
    host.agent.answer("confirm")
    assert not any(each.is_frozen for each in parts)
    assert (host.network.has_address, paused.is_frozen, host.has_released) == (True, True, False)


def test_a_mere_jump_of_the_date_does_not_stop_the_service_for_as_long_as_the_servers_are_away(host):
    host.start()
    host.stand_still(stops_clock=True)
    host.wait(5)
    assert not host.command.is_frozen


@pytest.mark.parametrize("is_unknown", [True, False])
def test_a_service_that_was_fenced_during_its_standstill_never_thaws(host, is_unknown):
    host.start(**ADDRESS, **HOOKS)
    host.stand_still()
    host.agent.confirmation, host.agent.refusing = FENCED, {"confirm"} if is_unknown else set()
    host.agent.answer("confirm")
    assert host.after("start command") == ["remove address", "kill command", "release db"]
    assert host.command.is_frozen


def test_an_answer_does_not_cover_a_standstill_that_came_after_its_question(host):
    host.start()
    host.stand_still()
    host.stand_still()
    host.agent.answer("confirm")
    assert (len(host.agent.asked("confirm")), host.command.is_frozen) == (2, False)


def test_a_stop_neither_thaws_the_command_nor_runs_the_hook_while_the_host_may_be_fenced(host):
    host.has_cgroups = False
    host.start(stop_seconds=1, storage_seconds=4, **HOOKS)
    host.stand_still()
    host.signal()
    host.wait(1)
    assert (host.after("start command"), host.command.is_frozen) == (["kill command", "release db"], True)
    assert host.turn_over("MayStay") == (False,)


@pytest.mark.parametrize("then", ["confirmed", "fenced", "signalled"])
def test_after_a_standstill_during_the_mount_nothing_is_set_up_without_a_server(host, then):
    host.agent.silent.add("hold")
    host.start(**ADDRESS, **HOOKS)
    host.stand_still()
    host.agent.answer("hold")
    assert host.deeds == ["mount db"]
    if then == "signalled":
        host.signal()
    else:
        host.agent.confirmation = FENCED if then == "fenced" else {}
        host.agent.answer("confirm")
    set_up = ["add address", "start on-start", "start command"]
    assert host.after("mount db") == (set_up if then == "confirmed" else ["release db"])


@pytest.mark.parametrize("is_fenced", [True, False])
def test_after_a_standstill_at_the_barrier_the_hook_waits_for_a_server(host, is_fenced):
    host.docker.run("old", BY_PATH).stop_seconds = 1
    host.start(**HOOKS)
    host.stand_still(10)
    assert host.after("stop old") == []
    host.agent.confirmation = FENCED if is_fenced else {}
    host.agent.answer("confirm")
    assert host.after("stop old") == (["release db"] if is_fenced else ["start on-start", "start command"])


def test_after_a_standstill_in_a_maintenance_the_command_waits_for_a_server(host):
    host.start(told={"State": MAINTENANCE})
    host.stand_still()
    host.agent.tell(State=RUNNING)
    assert host.starts == 0
    host.agent.answer("confirm")
    assert host.starts == 1


@pytest.mark.parametrize(
    ("frozen", "goes_on"),
    [({"db": False, "logs": False}, True), ({"db": False, "logs": True}, False), ({"db": False}, False)],
)
def test_a_service_goes_on_after_a_standstill_only_if_drbd_guards_all_its_volumes(host, frozen, goes_on):
    host.start(told={"Frozen": frozen}, **TWO_VOLUMES)
    host.stand_still()
    assert host.command.is_frozen is not goes_on


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_a_volume_that_freezes_before_a_server_has_answered_holds_the_service_back(host, is_confirmed):
    host.start(told={"Frozen": {"db": False}}, **ADDRESS)
    host.stand_still()
    if is_confirmed:
        host.agent.answer("confirm")
    host.agent.tell(Frozen={"db": True})
    assert host.after("start command") == ([] if is_confirmed else ["remove address"])


@pytest.mark.parametrize("others", [[], [BY_NAME | {"Name": "x", "Source": "/agent/x", "Destination": "/x"}]])
def test_drbd_does_not_guard_the_further_volumes_of_a_project(host, others):
    host.start(COMPOSE, told={"Frozen": {"db": False}})
    container = host.docker.run("pg", BY_PATH, *others, labels=OF_PROJECT)
    host.wait(1)
    host.stand_still()
    assert container.is_frozen == bool(others)


def test_a_replicated_service_may_stay_once_a_server_has_answered(host):
    host.start(told={"Frozen": {"db": False}}, **HOOKS)
    host.stand_still()
    host.agent.answer("confirm")
    host.signal()
    assert (host.after("stop command"), host.turn_over("MayStay")) == (["start on-stop", "release db"], (True,))


def test_a_fenced_run_does_not_wait_for_its_storage(host):
    host.storage["db"] = None
    host.start(storage_seconds=60)
    host.agent.tell(**FENCED)
    assert host.has_released


def test_a_long_wait_in_the_queue_is_no_standstill(host):
    host.start(told={"Kind": "queued"})
    host.wait(6)
    host.agent.tell(Kind="turn")
    assert host.starts == 1


def test_a_health_check_that_a_standstill_has_cut_off_does_not_count(host):
    host.exits["check"] = None
    host.start(**HEALTH)
    host.wait(1)
    host.stand_still()
    assert (host.named("check")[0].lives, host.agent.standing["IsFailing"]) == (False, False)
