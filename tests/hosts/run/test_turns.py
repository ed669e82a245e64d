"""The order of a turn's steps, and the ways in which it ends, on the host of model.py."""

import errno
import signal

import pytest

from tests.hosts.run.model import ADDRESS, HOOKS, TWO_VOLUMES
from volstore.protocol.service_events import ENDED, FAILED
from volstore.protocol.service_states import MAINTENANCE, STOPPED
from volstore.terminal.output import Failed


def test_a_turn_is_taken_down_in_the_opposite_order_of_its_set_up(host):
    host.start(**ADDRESS, **HOOKS, **TWO_VOLUMES)
    assert host.deeds == ["mount db", "mount logs", "add address", "start on-start", "start command"]
    host.signal()
    undone = ["stop command", "start on-stop", "remove address", "release db", "release logs"]
    assert (host.after("start command"), host.command.signals[:2]) == (undone, [signal.SIGTERM, signal.SIGCONT])
    assert host.turn_over("Event", "Taken", "MayStay", "WasKilled") == ("", False, True, False)
    assert (host.run.result(), host.agent.events, host.agent.asked("hold-has-containers")) == (0, [], [])


def test_the_node_agent_learns_what_it_must_clear_away_if_the_run_dies(host):
    host.start(told={"Adopt": {"db": "left"}}, **ADDRESS)
    (hold,) = host.agent.asked("hold")
    assert (hold["Cgroup"], hold["Addresses"]) == (str(host.command.cgroup.parent), ["192.0.2.50/24@eth0"])
    assert (hold["ID"], hold["HasContainers"], host.agent.asked("standby")[0]["HasCgroup"]) == ("left", False, True)


@pytest.mark.parametrize(("number", "status"), [(signal.SIGTERM, 0), (signal.SIGINT, -signal.SIGINT)])
def test_a_standby_does_nothing_to_its_host(host, number, status):
    host.start(told={"Kind": "queued"}, **ADDRESS, **HOOKS)
    host.signal(number)
    assert (host.deeds, host.run.result()) == ([], status)


@pytest.mark.parametrize("kind", ["queued", "fenced"])
def test_a_turn_that_is_lost_during_the_mount_starts_nothing(host, kind):
    host.agent.silent = {"hold"}
    host.start(**ADDRESS)
    host.agent.tell(Kind=kind)
    host.agent.answer("hold")
    assert (host.deeds, host.turn_over("Event", "MayStay"), host.run.done()) == (["release db"], ("", False), False)


@pytest.mark.parametrize("request_", ["hold", "watch-hold"])
def test_a_refusal_of_the_node_agent_ends_the_run_and_leaves_nothing_behind(host, request_):
    host.agent.refusing = {request_}
    host.start()
    host.wait(2)
    assert isinstance(host.run.exception(), Failed)
    assert (host.turn_over("Event", "Text"), host.has_released) == ((FAILED, "refused"), True)
    assert not any(each.lives for each in host.processes)


def test_after_a_move_only_the_news_of_a_later_turn_starts_the_command_again(host):
    host.start()
    host.agent.take()
    assert (host.after("start command"), host.turn_over("Event", "Taken")) == (
        ["stop command", "release db"],
        ("", True),
    )
    host.agent.tell(Turn=0)
    assert host.starts == 1
    host.agent.tell(Turn=1)
    assert host.starts == 2


def test_a_service_that_its_owner_stops_has_not_failed(host):
    host.start()
    host.agent.tell(State=STOPPED)
    assert (host.after("start command"), host.turn_over("Event")) == (["stop command", "release db"], ("",))
    assert not host.run.done()


@pytest.mark.parametrize(("status", "event"), [(0, ENDED), (3, FAILED), (143, FAILED)])
def test_a_command_that_ends_by_itself_gives_the_run_its_status(host, status, event):
    host.exits["command"] = status
    host.start()
    assert (host.run.result(), host.has_released) == (status, True)
    assert host.turn_over("Event", "Text", "WasKilled") == (event, f"its command exited with {status}", False)


@pytest.mark.parametrize(
    ("is_service", "answer", "status"), [(True, 143, 0), (True, 130, 0), (True, 1, 1), (False, 143, 143)]
)
def test_an_orderly_stop_is_a_success_for_a_service_but_not_for_a_job(host, is_service, answer, status):
    host.start(told={"IsService": is_service})
    host.command.at_sigterm = answer
    host.signal()
    assert host.run.result() == status


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
def test_other_signals_than_sigterm_are_left_to_the_command(host, number):
    host.start()
    host.signal(number)
    assert (host.command.signals, host.has_released) == ([number], False)
    host.signal()
    assert host.has_released


@pytest.mark.parametrize(("error", "status"), [(errno.ENOENT, 127), (errno.EACCES, 126)])
def test_a_command_that_can_not_be_run_fails_as_in_a_shell(host, error, status):
    host.exits["command"] = OSError(error, "no")
    host.start()
    assert (host.run.result(), host.turn_over("Event"), host.has_released) == (status, (FAILED,), True)


def test_a_command_is_killed_only_when_its_time_to_stop_is_over(host):
    host.start(stop_seconds=2)
    host.command.at_sigterm = None
    host.signal()
    host.wait(1.75)
    assert host.after("start command") == []
    host.wait(0.5)
    assert host.after("start command") == ["kill command", "release db"]
    assert (host.run.result(), host.turn_over("WasKilled")) == (-signal.SIGKILL, (True,))


@pytest.mark.parametrize("has_cgroups", [True, False])
def test_what_the_command_leaves_behind_is_killed_before_the_hook_and_the_release(host, has_cgroups):
    host.has_cgroups = has_cgroups
    host.start(**HOOKS)
    host.command.leave_daemon()
    host.signal()
    assert host.after("stop command") == ["kill daemon", "start on-stop", "release db"]


@pytest.mark.parametrize("has_cgroups", [True, False])
@pytest.mark.parametrize("is_daemon", [True, False])
def test_a_process_that_outlives_sigkill_keeps_the_volume_but_not_the_address(host, has_cgroups, is_daemon):
    host.replace(_DYING_SECONDS=0.1)
    host.has_cgroups = has_cgroups
    host.start(stop_seconds=0, **ADDRESS)
    survivor = host.command.leave_daemon() if is_daemon else host.command
    survivor.is_unkillable = True
    host.agent.take()
    host.wait(1)
    assert (host.has_released, host.network.has_address, host.turn_over("MayStay")) == (False, False, (False,))
    survivor.is_unkillable = False
    host.wait(0.75)
    assert host.deeds[-2:] == [f"kill {survivor.name}", "release db"]


def test_an_interrupt_ends_a_maintenance_whose_command_has_ended(host):
    host.start()
    host.agent.tell(State=MAINTENANCE)
    host.command.end(1)
    host.wait()
    host.signal(signal.SIGINT)
    assert (host.has_released, host.run.result()) == (True, 0)


def test_a_reload_does_not_hide_a_later_crash(host):
    host.start()
    host.signal(signal.SIGHUP)
    host.command.end(1)
    host.wait()
    assert host.turn_over("Event") == (FAILED,)


def test_a_signal_ends_a_mount_that_hangs(host):
    host.agent.silent = {"hold"}
    host.start()
    host.signal()
    assert (host.deeds, host.run.result()) == (["release db"], 0)


def test_a_mount_that_is_refused_because_the_turn_has_passed_on_is_no_failure(host):
    host.agent.refusing = {"hold"}
    host.start()
    host.agent.tell(Kind="queued")
    assert (host.turn_over("Event"), host.run.done()) == (("",), False)


def test_a_run_that_gets_no_place_in_the_queue_fails(host):
    host.agent.refusing = {"standby"}
    host.start()
    assert (type(host.run.exception()), host.deeds) == (Failed, [])


def test_the_service_outlasts_its_node_agent_and_tells_the_next_one_whether_it_is_in_its_turn(host):
    host.start("docker run pg")
    host.agent.restart()
    assert host.after("start command") == []
    host.agent.take()
    host.agent.restart()
    joins = host.agent.asked("standby")
    assert [(each["Turn"], each["InTurn"]) for each in joins] == [(0, False), (0, True), (1, False)]
    assert all(each["HasContainers"] and each["NamesEngine"] for each in joins)


def test_the_release_waits_for_the_node_agent_to_hear_how_the_turn_has_ended_but_not_for_ever(host):
    host.agent.silent = {"turn-over"}
    host.start()
    host.signal()
    assert not host.has_released
    host.wait(4)
    assert host.has_released


@pytest.mark.parametrize("is_moved", [True, False])
def test_a_volume_that_can_not_leave_is_served_here_again_by_this_run_or_the_next(host, is_moved):
    host.agent.silent = {"end-hold"}
    host.start()
    if is_moved:
        host.agent.take()
    else:
        host.command.end(1)
    host.wait(1.5)
    assert (host.starts, host.run.done()) == (1, False)
    host.agent.tell(Turn=1, InPlace=True)
    assert (host.starts, host.run.done()) == ((2, False) if is_moved else (1, True))


def test_a_release_that_is_refused_is_tried_again(host):
    host.start()
    host.agent.refusing = {"end-hold"}
    host.signal()
    host.agent.refusing = set()
    host.wait(1)
    assert (host.has_released, host.run.result()) == (True, 0)


# Hooks


@pytest.mark.parametrize(
    ("status", "text"),
    [(1, "exited with 1"), (None, "didn't end within 2 s"), (OSError(errno.ENOMEM, "no"), "can't be run: no")],
)
def test_the_command_does_not_start_after_its_hook_has_failed(host, status, text):
    host.replace(HOOK_SECONDS=1)
    host.exits["on-start"] = status
    host.start(stop_seconds=2, **HOOKS)
    host.wait(2.25)
    assert (host.starts, host.deeds[-2:]) == (0, ["start on-stop", "release db"])
    assert host.turn_over("Event", "Text") == (FAILED, f"--on-start {text}")


@pytest.mark.parametrize("is_moved", [True, False])
def test_a_stop_cuts_the_first_hook_short_and_waits_for_the_second(host, is_moved):
    host.exits = {}
    host.start(**HOOKS)
    (host.agent.take if is_moved else host.signal)()
    host.wait(1)
    assert host.after("start on-start") == ["kill on-start", "start on-stop"]
    host.named("on-stop")[0].end(0)
    host.wait()
    assert (host.has_released, host.turn_over("Event", "Taken")) == (True, ("", is_moved))


def test_what_the_hooks_leave_behind_lasts_as_long_as_the_service(host):
    def leave_daemon(name):
        (hook,) = host.named(name)
        daemon = hook.leave_daemon()
        hook.end(0)
        host.wait()
        return daemon

    host.exits = {}
    host.start(**HOOKS)
    assert leave_daemon("on-start").lives
    host.signal()
    leave_daemon("on-stop")
    assert host.after("stop command") == ["kill daemon", "start on-stop", "kill daemon", "release db"]


# Addresses


def test_the_command_does_not_start_without_its_address(host):
    host.network.fails = True
    host.start(**ADDRESS, **HOOKS)
    assert (host.deeds, host.turn_over("Event")) == (["mount db", "release db"], (FAILED,))


def test_the_volume_stays_until_the_address_is_removed(host):
    host.start(**ADDRESS)
    host.network.fails = True
    host.agent.take()
    host.wait(2)
    host.network.fails = False
    host.wait(1)
    assert host.after("stop command") == ["remove address", "release db"]


def test_an_address_that_vanishes_is_added_and_announced_again(host):
    host.start(**ADDRESS)
    host.wait(1.5)
    assert host.network.announcements == 5
    host.network.change(has_address=False)
    host.wait(1.5)
    assert (host.network.has_address, host.network.announcements) == (True, 10)


@pytest.mark.parametrize(
    ("relief", "silent", "seconds", "leaves"),
    [("b", "", 5, True), ("", "", 5, False), ("b", "confirm", 5, False), ("b", "", 2.75, False), ("b", "", 3.5, False)],
    ids=["lost", "no standby", "no server", "back soon", "back at the last moment"],
)
def test_a_host_without_a_link_gives_its_turn_up_only_if_that_helps(host, relief, silent, seconds, leaves):
    host.replace(LINK_SECONDS=2)
    host.start(told={"Relief": relief}, **ADDRESS)
    host.agent.silent = {silent}
    host.network.change(has_link=False)
    host.wait(seconds)
    assert host.agent.standing["Obstacle"] == "no link"
    host.network.change(has_link=True)
    host.wait(1.5)
    assert (host.has_released, host.agent.standing["Obstacle"]) == (leaves, "")


@pytest.mark.parametrize(("is_service", "starts"), [(True, 0), (False, 1)])
def test_only_a_job_starts_on_an_unfinished_copy(host, tmp_path, is_service, starts):
    (tmp_path / "db/.volstore-copy").mkdir(parents=True)
    host.start("mydb", {"IsService": is_service}, paths={"db": str(tmp_path / "db")})
    assert (host.starts, "hasn't finished copying" in host.agent.standing["Obstacle"]) == (starts, is_service)


def test_a_standby_that_lacks_a_bound_file_says_so_and_still_takes_over(host):
    host.start("docker run -v /srv/db:/data -v /nonexistent/timezone:/etc/timezone:ro pg", {"Kind": "queued"})
    host.wait(2)
    standing = host.agent.standing
    assert (standing["Obstacle"], "bound file /nonexistent/timezone" in standing["Inventory"]["Doubt"]) == ("", True)
    host.agent.tell(Kind="turn")
    host.wait(2)
    assert (host.starts, host.agent.standing["Inventory"]["Doubt"]) == (1, "")
