"""On the host of model.py, no other writer runs beside the command, and none of the service's outlasts the turn."""

import pytest

from tests.hosts.run.model import HOOKS, TWO_VOLUMES
from tests.hosts.run.model_docker import BY_LINK, BY_NAME, BY_PATH, COMPOSE, OF_PROJECT, READ_ONLY, id_of
from volstore.linux.engines.compose import ONE_OFF_LABEL
from volstore.protocol.service_events import ENDED, FAILED
from volstore.protocol.service_states import MAINTENANCE, RUNNING

RUN, RUN_BY_NAME = "docker run -v /srv/db:/data pg", "docker run -v db:/data pg"

# Before the command starts

WRITERS = {
    "by the path": ("mydb", {}, BY_PATH, "other", True),
    "by a link": ("mydb", {}, BY_LINK, "other", True),
    "a reader": (RUN, {}, READ_ONLY, "pg", False),
    "a reader by name": (RUN, {}, BY_NAME | {"RW": False}, "pg", False),
    "another folder": (RUN, {}, BY_PATH | {"Source": "/srv/db2"}, "pg", False),
    "another version by name": (RUN, {}, BY_NAME, "mirror.example/pg:16", True),
    "a companion": (RUN, {}, BY_NAME, "backup", False),
    "the last holder's image": ("mydb", {"Images": {"old": "1"}}, BY_NAME, "old", True),
    "that image under another name": (RUN, {"Images": {"old": id_of("copy")}}, BY_NAME, "copy", True),
    "a script with an unknown image": ("sh -c 'docker run $IMAGE'", {}, BY_NAME, "backup", True),
    "a script with a known image": ("sh -c 'docker run pg'", {}, BY_NAME, "backup", False),
    "the image of a script": ("sh -c 'docker run pg'", {}, BY_NAME, "pg", True),
    "beside a job": ("docker run -v db:/data:ro pg", {"IsService": False}, BY_NAME, "pg", False),
}


@pytest.mark.parametrize(("command", "told", "mount", "image", "is_stopped"), WRITERS.values(), ids=WRITERS)
def test_a_container_that_may_be_a_second_writer_is_stopped_for_good(host, command, told, mount, image, is_stopped):
    old = host.docker.run("old", mount, image=image, policy="always")
    host.start(command, told, **HOOKS)
    assert host.after("mount db") == [*["stop old"] * is_stopped, "start on-start", "start command"]
    assert old.policy == ("no" if is_stopped else "always")


@pytest.mark.parametrize("kind", ["turn", "queued"])
@pytest.mark.parametrize(
    ("mount", "image", "is_disarmed"),
    [(BY_PATH, "x", True), (BY_NAME, "pg", True), (BY_NAME, "x", False), (BY_NAME | {"RW": False}, "pg", False)],
)
def test_a_writer_that_docker_would_start_again_is_disarmed(host, kind, mount, image, is_disarmed):
    old = host.docker.run("old", mount, image=image, policy="always")
    old.status = "restarting"
    host.start(RUN, {"Kind": kind}, **TWO_VOLUMES)
    assert (old.policy, old.status) == (("no", "exited") if is_disarmed else ("always", "restarting"))


def test_a_writer_of_a_subfolder_is_disarmed_although_it_has_no_process(host):
    old = host.docker.run("old", READ_ONLY, BY_PATH | {"Source": "/srv/logs/pg"}, image="x", policy="always")
    old.status = "restarting"
    host.start(RUN, **TWO_VOLUMES)
    assert (old.policy, old.status) == ("no", "exited")


def test_a_container_that_reads_by_one_mount_and_writes_by_another_is_stopped(host):
    host.docker.run("reader", READ_ONLY)
    host.docker.run("both", READ_ONLY, BY_PATH | {"Destination": "/wal"})
    host.start()
    assert host.after("mount db") == ["stop both", "start command"]


def test_a_standby_stops_every_member_of_its_project_and_nothing_else(host):
    for name, labels in (("pg", OF_PROJECT), ("stranger", {}), ("web", OF_PROJECT)):
        host.docker.run(name, labels=labels)
    host.start(COMPOSE, {"Kind": "queued"})
    assert host.deeds == ["stop pg", "stop web"]


@pytest.mark.parametrize("failing", ["ps", "container", "update", "kill"])
def test_nothing_starts_while_a_writer_can_not_be_ruled_out(host, failing):
    host.replace(PATIENT_SECONDS=1)
    old = host.docker.run("old", BY_PATH, policy="always")
    host.docker.failing, old.is_unkillable, old.stop_seconds = {failing}, failing == "kill", 0.5
    host.start(**HOOKS)
    host.wait(1.5)
    assert (host.processes, host.turn_over("Event"), old.lives) == ([], (FAILED,), failing == "kill")


@pytest.mark.parametrize(("seconds", "end"), [(0.5, "terminate old"), (60, "kill old")])
def test_a_writer_is_stopped_without_its_engine_too(host, seconds, end):
    host.replace(GRACE_SECONDS=1)
    host.docker.run("old", BY_PATH).stop_seconds = seconds
    host.docker.daemon = None
    host.start()
    host.wait(1.25)
    assert (host.after("mount db"), host.docker.daemon) == ([end, "start command"], None)


def test_a_docker_that_the_command_would_wake_is_woken_and_disarmed_first(host):
    old = host.docker.run("old", BY_PATH, policy="always")
    old.status, host.docker.daemon = "exited", None
    host.start(RUN)
    assert (old.policy, host.starts) == ("no", 1)


@pytest.mark.parametrize(("engine", "address"), [("podman", ""), ("docker", "unix:///nonexistent")])
def test_the_commands_engine_must_answer_although_no_daemon_runs_here(host, monkeypatch, engine, address):
    if address:
        monkeypatch.setenv("DOCKER_HOST", address)
    host.replace(_SOCKET="/nonexistent")
    host.programs, host.docker.daemon, host.docker.failing = {engine}, None, {"ps"}
    host.start(f"{engine} run pg")
    assert host.starts == 0


@pytest.mark.parametrize(
    ("command", "told", "labels", "policy"),
    [
        (COMPOSE, {}, OF_PROJECT, "always"),
        ("sh -c 'docker compose up'", {}, OF_PROJECT, "always"),
        ("sh -c 'docker compose up'", {}, {}, "no"),
        (COMPOSE, {}, OF_PROJECT | {ONE_OFF_LABEL: "True"}, "no"),
        (COMPOSE, {}, {ONE_OFF_LABEL: "False"}, "no"),
        (RUN, {}, OF_PROJECT, "no"),
        (RUN, {"IsService": False}, {}, "always"),
    ],
)
def test_a_stopped_writer_keeps_its_policy_only_in_the_project_or_beside_a_job(host, command, told, labels, policy):
    host.agent.silent = {"hold"}
    host.start(command, told)
    old = host.docker.run("old", BY_PATH, labels=labels, policy="always")
    host.agent.answer("hold")
    assert (host.after("mount db"), old.policy) == (["stop old", "start command"], policy)


def test_an_image_that_the_hook_starts_is_no_companion(host):
    old = host.docker.run("old", BY_NAME, image="migration")
    host.start(RUN, on_start="docker run migration")
    assert not old.lives


def test_a_monitor_that_sees_the_volume_without_having_been_given_it_is_spared(host):
    monitor = host.docker.run("monitor", BY_NAME)
    described = monitor.inspected() | {"Mounts": [{"Source": "/", "Destination": "/host", "RW": True}]}
    monitor.inspected = lambda: described
    host.start(RUN)
    assert (monitor.lives, host.starts) == (True, 1)


def test_a_writer_that_appears_while_another_is_stopped_is_found_too(host):
    host.docker.run("first", BY_PATH).stop_seconds = 1
    host.start()
    host.docker.run("second", BY_PATH)
    host.wait(1)
    assert host.after("mount db") == ["stop first", "stop second", "start command"]


def test_a_move_does_not_wait_for_an_engine_that_hangs(host):
    host.docker.hangs = True
    host.start(**HOOKS)
    host.agent.take()
    assert (host.deeds, host.turn_over("Event", "Taken")) == (["mount db", "release db"], ("", True))


def test_the_command_gets_no_restart_policy_that_could_start_a_second_writer(host):
    host.start("docker run --restart=always pg")
    assert host.command.words[2:4] == ["--restart=always", "--restart=no"]


def test_a_standby_keeps_its_project_down_but_only_once_it_is_in_the_queue(host):
    member, stranger = host.docker.run("web", labels=OF_PROJECT), host.docker.run("stranger")
    host.start(COMPOSE, {"Kind": "absent"})
    assert member.lives
    host.agent.tell(Kind="queued")
    assert (member.lives, stranger.lives) == (False, True)


def test_the_node_agent_hears_of_a_project_before_it_starts(host):
    host.docker.failing, host.agent.silent = {"compose"}, {"hold-has-containers"}
    host.start(COMPOSE, {"Kind": "queued"})
    host.docker.failing = set()
    host.agent.tell(Kind="turn")
    assert (host.agent.asked("hold-has-containers")[0]["Project"].name, host.starts) == ("shop", 0)


# A maintenance


def test_a_turn_that_begins_in_a_maintenance_looks_for_other_writers_again_at_its_end(host):
    host.start(told={"State": MAINTENANCE})
    host.docker.run("repair", BY_PATH)
    host.wait(1)
    assert host.deeds == ["mount db"]
    host.agent.tell(State=RUNNING)
    assert host.after("mount db") == ["stop repair", "start command"]


@pytest.mark.parametrize("has_cgroups", [True, False])
def test_a_command_that_has_ended_in_a_maintenance_starts_again_once_nothing_else_writes(host, has_cgroups):
    host.has_cgroups = has_cgroups
    host.start()
    host.agent.tell(State=MAINTENANCE)
    daemon = host.command.leave_daemon()
    daemon.is_unkillable = True
    host.command.end(1)
    host.wait()
    host.docker.run("repair", BY_PATH)
    host.agent.tell(State=RUNNING)
    assert host.after("start command") == []
    daemon.is_unkillable = False
    host.wait(0.5)
    assert host.after("start command") == ["kill daemon", "stop repair", "start command"]


def test_a_command_that_has_outlasted_a_maintenance_is_left_alone(host):
    host.start()
    host.agent.tell(State=MAINTENANCE)
    host.agent.tell(State=RUNNING)
    assert host.after("start command") == []


def test_the_command_does_not_start_if_the_barrier_fails_at_the_end_of_a_maintenance(host):
    host.replace(PATIENT_SECONDS=1)
    host.start(told={"State": MAINTENANCE})
    host.docker.failing = {"ps"}
    host.agent.tell(State=RUNNING)
    host.wait(1.5)
    assert (host.starts, host.turn_over("Event")) == (0, (FAILED,))


@pytest.mark.parametrize("first", [RUNNING, MAINTENANCE])
def test_a_volume_can_be_taken_during_a_maintenance(host, first):
    host.start(told={"State": first})
    host.agent.tell(State=MAINTENANCE)
    host.agent.take()
    assert (host.has_released, host.starts) == (True, first == RUNNING)


def test_the_end_of_a_maintenance_spares_the_project_and_the_containers_of_the_hook(host):
    host.exits |= {"on-start": None}
    host.start(COMPOSE, **HOOKS)
    host.docker.run("of the hook", BY_PATH)
    host.named("on-start")[0].end(0)
    host.wait()
    member = host.docker.run("pg", BY_PATH, labels=OF_PROJECT, policy="unless-stopped")
    host.command.end(0)
    host.agent.tell(State=MAINTENANCE)
    host.docker.run("repair", BY_PATH)
    host.agent.tell(State=RUNNING)
    assert (host.after("start command"), member.policy) == (["stop repair", "start command"], "unless-stopped")


@pytest.mark.parametrize("has_ended", [True, False])
def test_a_detached_container_is_started_again_only_if_it_has_ended_in_the_maintenance(host, has_ended):
    host.start(RUN)
    container = host.docker.run("pg", BY_PATH)
    host.command.end(0)
    host.agent.tell(State=MAINTENANCE)
    if has_ended:
        container.end()
    host.agent.tell(State=RUNNING)
    assert host.after("start command") == ["end pg", "start command"] * has_ended


# While the service runs, and at its end


@pytest.mark.parametrize(("uid", "waits"), [(0, True), (1000, False)])
def test_a_service_is_gone_only_when_no_container_has_outlived_the_kill(host, uid, waits):
    """Another user than root leaves the container to the node agent."""
    host.replace(_DYING_SECONDS=0.1)
    host.uid = uid
    host.start()
    container = host.docker.run("pg", BY_PATH)
    container.is_unkillable = True
    host.agent.take()
    host.wait(1)
    assert host.has_released is not waits
    container.is_unkillable = False
    host.wait(0.5)
    assert host.has_released


@pytest.mark.parametrize(("grace", "stop"), [(None, "stop -t 20 pg"), (30, "stop pg")])
@pytest.mark.parametrize(("command", "mount"), [(RUN, BY_PATH), (RUN_BY_NAME, BY_NAME)])
def test_containers_stop_in_order_between_the_command_and_the_hook(host, command, mount, grace, stop):
    host.start(command, **HOOKS)
    host.docker.run("pg", mount, grace=grace)
    host.docker.run("companion", BY_NAME, image="backup")
    host.signal()
    assert host.after("start command") == ["stop command", stop, "start on-stop", "release db"]
    assert host.agent.asked("hold-has-containers")


@pytest.mark.parametrize("is_given", [True, False])
def test_a_project_gets_the_time_that_its_containers_ask_for_unless_the_user_has_chosen_one(host, is_given):
    host.start(COMPOSE, stop_seconds=1, is_stop_time_given=is_given)
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT, grace=30).stop_seconds = 2
    host.command.at_sigterm = 1
    host.signal()
    host.wait(2)
    stops = ["stop command", "kill pg"] if is_given else ["compose stop pg", "stop command"]
    assert (host.after("start command"), host.run.result()) == ([*stops, "release db"], 0)
    assert ("EXTEND_TIMEOUT_USEC=160000000" in host.notices) is not is_given


def test_a_command_gets_half_of_the_time_to_stop_its_containers_itself(host):
    host.start(RUN, stop_seconds=2, is_stop_time_given=True)
    container, host.command.at_sigterm = host.docker.run("pg", BY_PATH), None
    host.signal()
    host.wait(0.75)
    assert container.lives
    late = host.docker.run("late", BY_NAME)
    host.wait(0.5)
    assert (container.lives, late.lives, host.command.lives) == (False, False, True)


def test_a_container_between_two_crashes_is_stopped_although_it_has_no_process(host):
    host.start(COMPOSE)
    container = host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    container.status, container.restarts = "restarting", 1
    host.signal()
    assert host.after("stop command") == ["stop pg", "release db"]


@pytest.mark.parametrize("by_script", [True, False])
def test_a_job_stops_only_the_container_that_it_has_started(host, by_script):
    earlier = host.docker.run("earlier", BY_NAME, image="pg" if by_script else "browser")
    host.wait()
    host.start("mydb" if by_script else RUN_BY_NAME, {"IsService": False})
    host.clients = {tuple(RUN_BY_NAME.split())} if by_script else set()
    other = host.docker.run("other", BY_NAME, image="backup")
    own, later = host.docker.run("own", BY_NAME), host.docker.run("later", BY_NAME)
    host.wait(1)
    assert host.agent.asked("hold-has-containers")[-1]["Containers"] == [own.container]
    host.signal()
    assert host.docker.every() == [earlier, other, later]


def test_the_node_agent_hears_of_a_container_that_a_program_has_started(host):
    host.start()
    host.docker.run("pg", BY_PATH)
    host.wait(0.25)
    assert [request["Containers"] for request in host.agent.asked("hold-has-containers")] == [[]]


@pytest.mark.parametrize(("command", "mount"), [(RUN, BY_PATH), (RUN_BY_NAME, BY_NAME), ("mydb", BY_NAME)])
def test_a_service_lives_on_in_the_container_that_its_command_has_detached(host, command, mount):
    host.replace(RESTART_SECONDS=1)
    host.start(command)
    container = host.docker.run("pg", mount)
    host.command.end(0)
    host.wait(2)
    container.end()
    host.wait(0.5)
    assert host.after("start command") == ["end pg"]
    host.wait(1)
    assert host.turn_over("Event", "Text", "WasKilled") == (ENDED, "its containers have ended", False)


@pytest.mark.parametrize(("status", "restarts", "goes_on"), [(1, True, True), (1, False, False), (-9, True, False)])
def test_a_container_outlasts_a_failed_client_only_if_docker_has_restarted(host, status, restarts, goes_on):
    host.start(RUN)
    container = host.docker.run("pg", BY_PATH)
    host.wait(0.5)
    host.command.end(status)
    host.wait(0.5)
    host.docker.daemon = (2, 2) if restarts else host.docker.daemon
    host.wait(2.5)
    assert (container.lives, host.has_released) == (goes_on, not goes_on)
    host.signal()
    assert (container.lives, host.run.result()) == (False, 0 if goes_on else status)


def test_a_helper_does_not_keep_a_service_alive(host):
    host.start(RUN)
    container = host.docker.run("pg", BY_PATH)
    host.wait(0.5)
    host.docker.run("helper", BY_PATH)
    host.wait(0.5)
    container.end()
    host.command.end(0)
    host.wait(3.25)  # The owner may be restarting the container.
    assert (host.docker.every(), host.has_released) == ([], True)


@pytest.mark.parametrize(("is_new", "status", "is_suspect"), [(True, 0, True), (False, 0, False), (True, 1, False)])
def test_the_node_agent_is_warned_of_a_writer_that_a_job_may_have_detached(host, is_new, status, is_suspect):
    container = host.docker.run("pg", BY_NAME)
    host.wait()
    host.start(told={"IsService": False})
    if is_new:
        container.start()
    host.command.end(status)
    host.wait()
    assert (host.turn_over("WasKilled"), container.lives) == ((is_suspect,), True)


def test_the_node_agent_is_warned_if_the_engine_can_not_say_what_the_command_has_left(host):
    host.start(RUN_BY_NAME)
    host.docker.failing = {"ps"}
    host.signal()
    assert host.turn_over("WasKilled") == (True,)


@pytest.mark.parametrize(
    ("mount", "given", "left"),
    [
        (BY_PATH, "always", "unless-stopped"),
        (BY_PATH, "no", "no"),
        (BY_LINK, "on-failure", "no"),
        (BY_NAME, "always", "no"),
    ],
)
def test_the_services_container_keeps_no_policy_that_would_start_it_on_a_standby(host, mount, given, left):
    host.start(RUN)
    container = host.docker.run("pg", mount, policy=given)
    host.wait(1)
    assert container.policy == left


@pytest.mark.parametrize("is_older", [True, False])
def test_a_scripts_project_ends_with_the_turn_unless_it_was_running_before(host, is_older):
    web = host.docker.run("web", labels=OF_PROJECT)
    host.wait()
    host.start()
    if not is_older:
        web.start()
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    host.wait(0.25)
    host.signal()
    assert host.docker.every() == [web] * is_older


@pytest.mark.parametrize(("command", "is_own"), [("docker start pg", True), ("mydb", False)])
def test_without_a_path_a_job_owns_containers_only_if_its_command_starts_some(host, command, is_own):
    host.start(command, {"IsService": False}, paths={"db": ""})
    container = host.docker.run("pg", BY_PATH | {"Source": "/agent/db"})
    host.signal()
    assert container.lives is not is_own


@pytest.mark.parametrize("command", [RUN, "mydb"])
def test_a_companion_is_no_suspect_if_the_commands_own_container_is_known(host, command):
    host.start(command)
    if command != RUN:
        host.docker.run("pg", BY_PATH)
    companion = host.docker.run("companion", BY_NAME, image="backup")
    host.wait(0.25)
    host.command.end(0)
    host.signal()
    assert (host.docker.every(), host.turn_over("WasKilled")) == ([companion], (False,))


@pytest.mark.parametrize(
    ("command", "status", "runs_compose", "goes_on"),
    [
        (RUN_BY_NAME, 0, False, True),
        (RUN_BY_NAME, -15, False, False),
        ("docker run --rm -v db:/data pg", 0, False, False),
        (COMPOSE, 0, False, True),
        (COMPOSE, 1, True, True),
        (COMPOSE, 1, False, False),
    ],
)
def test_a_turn_waits_for_a_container_that_its_owner_may_be_restarting(host, command, status, runs_compose, goes_on):
    host.start(command)
    container = host.docker.run("pg", BY_NAME, labels=OF_PROJECT if command == COMPOSE else {})
    host.wait(1)
    host.owner_runs_compose = runs_compose
    container.end()
    host.command.end(status)
    host.wait(1)
    assert host.has_released is not goes_on


def test_a_detached_project_lives_by_its_members_and_while_its_owner_replaces_them(host):
    host.replace(RESTART_SECONDS=0.5)
    host.start(COMPOSE)
    old = host.docker.run("old", BY_PATH, labels=OF_PROJECT)
    host.docker.run("helper", BY_PATH)
    host.wait(1)
    host.command.end(0)
    host.wait(1)
    old.end()
    host.owner_runs_compose = True
    host.wait(1.75)
    new, host.owner_runs_compose = host.docker.run("new", BY_PATH, labels=OF_PROJECT), False
    host.wait(1)
    assert not host.has_released
    new.end()
    host.wait(1)
    assert (host.has_released, host.docker.every()) == (True, [])


@pytest.mark.parametrize(("command", "goes_on"), [(RUN, True), ("mydb", False)])
def test_an_old_container_keeps_alive_only_a_service_that_is_known_to_start_containers(host, command, goes_on):
    host.replace(FRESH_SECONDS=0.5)
    host.start(command)
    host.docker.run("pg", BY_PATH)
    host.wait(1)
    host.command.end(0)
    host.wait(2.25)
    assert host.has_released is not goes_on


@pytest.mark.parametrize("labels", [[OF_PROJECT, {}], [OF_PROJECT | {ONE_OFF_LABEL: "True"}]])
def test_a_script_owns_a_project_only_if_all_its_first_containers_are_members(host, labels):
    host.start("sh -c 'docker run pg'")
    for number, some in enumerate(labels):
        host.docker.run(f"writer{number}", BY_PATH, labels=some)
    host.docker.run("web", labels=OF_PROJECT)
    host.wait(1)
    host.agent.take()
    host.wait(3)
    assert (host.has_released, [each.name for each in host.docker.every()]) == (True, ["web"])


@pytest.mark.parametrize(
    ("command", "mounts", "labels", "left"),
    [(COMPOSE, [], OF_PROJECT, "unless-stopped"), ("sh -c 'docker run pg'", [READ_ONLY], {}, "always")],
)
def test_a_container_that_can_not_write_keeps_its_policy_unless_it_is_a_member(host, command, mounts, labels, left):
    host.start(command)
    host.docker.run("pg", BY_PATH, labels=labels)
    web = host.docker.run("web", *mounts, labels=labels, policy="always")
    host.wait(1)
    assert web.policy == left


def test_neither_a_reader_that_came_first_nor_a_later_writer_keeps_a_service_alive(host):
    host.start("sh -c 'docker run pg'")
    started = {}
    for name, mount in (("reader", READ_ONLY), ("pg", BY_PATH), ("helper", BY_PATH)):
        started[name] = host.docker.run(name, mount)
        host.wait(1 / 32)
    host.wait(1)
    started["pg"].end()
    host.command.end(0)
    host.wait(4)
    assert (host.has_released, host.docker.every()) == (True, [])
