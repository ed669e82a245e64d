"""What a run finds out about its containers and images, on the host of model.py. The servers decide moves by that."""

import pytest

from tests.hosts.run.model import TWO_VOLUMES
from tests.hosts.run.model_docker import BY_PATH, COMPOSE, OF_PROJECT, READ_ONLY, id_of
from volstore.hosts.run.checks import Health
from volstore.hosts.run.service import NOT_STARTED
from volstore.linux.process.workload import ExitError
from volstore.protocol.service_events import FAILED
from volstore.protocol.service_states import MAINTENANCE, RUNNING
from volstore.protocol.work import LONGEST_ITEM

UNNAMED = {"Name": "0" * 64, "Driver": "local", "Source": "/docker/0", "Destination": "/var/lib/pg", "RW": True}
LAST_HOLDER = {"Mounted": ["db"], "Places": {":/data": "db"}, "Images": {"pg": id_of("pg")}}


def inventory(host):
    return host.agent.standing["Inventory"]


def start_container(host, *mounts, name="pg", **how):
    """Start the container that the command asks for, with the label that the run has given it."""
    labels = dict(word.split("=")[1:] for word in host.command.words if word.startswith("--label="))
    return host.docker.run(name, *mounts, labels=labels, **how)


def test_the_servers_learn_of_the_image_and_the_mounts_even_if_the_turn_ends_at_once(host):
    host.start("docker run pg")
    start_container(host, BY_PATH)
    host.agent.take()
    (last,) = host.turn_over("Inventory")
    assert (last["Used"], last["Mounts"]) == ({"pg": id_of("pg")}, {":/data": "db"})
    assert (last["Findings"]["IsChecked"], last["Findings"]["Misplaced"]) == (True, "")
    assert (inventory(host)["Used"], inventory(host)["Findings"]["IsChecked"]) == ({}, False)


@pytest.mark.parametrize("is_removed", [True, False])
@pytest.mark.parametrize(
    ("mounts", "words"),
    [
        ([UNNAMED], "no container mounts volume db"),
        ([BY_PATH, UNNAMED | {"Destination": "/data/pg"}], "a local volume hides volume db"),
        ([BY_PATH, UNNAMED], "has files in an unnamed volume"),
    ],
)
def test_data_beside_the_volume_is_reported_and_its_container_goes_on(host, mounts, words, is_removed):
    host.start("docker run pg")
    container = start_container(host, *mounts, is_removed=is_removed)
    host.wait(2.5)
    findings = inventory(host)["Findings"]
    assert (words in findings["Misplaced"], findings["WouldDelete"], container.lives) == (True, is_removed, True)


@pytest.mark.parametrize(
    ("places", "may_differ", "serves"),
    [(["/data"], False, True), (["/other"], False, False), (["/other"], True, True), ([], True, False)],
)
def test_a_container_does_not_serve_without_the_volume_where_the_last_holder_had_it(host, places, may_differ, serves):
    host.start("docker run pg", LAST_HOLDER, may_differ=may_differ)
    host.wait(1)
    assert host.agent.standing["Unready"] == NOT_STARTED
    container = start_container(host, *(BY_PATH | {"Destination": place} for place in places))
    host.wait(1)
    standing = host.agent.standing
    assert (container.lives, not standing["Unready"], not standing["Obstacle"]) == (serves, serves, serves)
    ends = [(end["Event"], end["Inventory"]["Used"]) for end in host.agent.asked("turn-over")]
    assert ends == ([] if serves else [(FAILED, {})])


@pytest.mark.parametrize(("image", "gives_up"), [("pg", True), ("migration", False)])
def test_a_script_gives_up_if_it_runs_the_services_image_without_the_volume(host, image, gives_up):
    host.replace(CLIENT_SECONDS=1, FRESH_SECONDS=2)
    host.start("sh -c 'docker run $IMAGE'", LAST_HOLDER)
    host.clients = {("docker", "run", image)}
    host.wait(1.5)
    assert (host.has_released, inventory(host)["Findings"]["Misplaced"]) == (False, "")
    host.wait(1)
    assert (host.has_released, bool(inventory(host)["Findings"]["Misplaced"])) == (gives_up, not gives_up)


def test_a_project_is_ready_only_when_all_its_containers_have_run_for_a_moment(host):
    host.start(COMPOSE)
    host.wait(1)
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    web = host.docker.run("web", labels=OF_PROJECT)
    web.status = "created"
    host.wait(1.5)
    web.start()
    host.wait(0.75)
    assert host.agent.standing["Unready"] == NOT_STARTED
    host.wait(1)
    assert (host.agent.standing["Unready"], inventory(host)["Mounts"]) == ("", {"pg:/data": "db"})


@pytest.mark.parametrize(
    ("facts", "trouble"),
    [
        ({"restarts": 2}, ""),
        ({"restarts": 3}, "keeps crashing"),
        ({"restarts": 3, "status": "restarting"}, ""),
        ({"status": "exited"}, ""),
        ({"status": "exited", "exit_code": 1}, "has exited with 1"),
        ({"status": "exited", "policy": "unless-stopped"}, "was stopped"),
    ],
)
def test_a_container_in_trouble_is_reported(host, facts, trouble):
    host.start(COMPOSE)
    vars(host.docker.run("pg", BY_PATH, labels=OF_PROJECT)).update(facts)
    host.wait(1)
    assert inventory(host)["Crashing"].removeprefix("its container pg ") == trouble


def test_a_standby_says_which_of_the_holders_images_it_lacks(host):
    host.start(COMPOSE, {"Kind": "queued", "Images": {"pg": "1", "web": "2"}})
    assert (inventory(host)["Images"], inventory(host)["Doubt"]) == ({"pg": id_of("pg"), "web": ""}, "")
    host.docker.daemon = None
    host.wait(1)
    assert "its images can't be checked" in inventory(host)["Doubt"]


@pytest.mark.parametrize(("program", "is_lacking"), [("mydb", False), ("gone", True), ("/srv/db/start", False)])
def test_a_standby_without_its_program_is_passed_over(host, program, is_lacking):
    host.start(program, {"Kind": "queued"})
    assert bool(host.agent.standing["Obstacle"]) == is_lacking


@pytest.mark.parametrize(("command", "is_service"), [("mydb", True), ("docker run pg", False)])
def test_neither_a_plain_program_nor_a_job_waits_for_the_last_holders_mounts(host, command, is_service):
    host.start(command, LAST_HOLDER | {"IsService": is_service})
    host.wait(0.5)
    assert host.agent.standing["Unready"] == ""


def test_the_container_after_a_maintenance_is_judged_anew(host):
    host.start("docker run pg")
    first = start_container(host, BY_PATH)
    host.wait(1)
    host.agent.tell(State=MAINTENANCE)
    first.end()
    host.command.end(-15)
    host.agent.tell(State=RUNNING)
    start_container(host, UNNAMED, name="second", is_removed=True)
    host.wait(0.25)
    assert not inventory(host)["Findings"]["IsChecked"]
    host.wait(1)
    assert inventory(host)["Findings"]["WouldDelete"]


def test_only_writable_folders_of_the_volume_are_a_projects_data(host):
    host.start(COMPOSE)
    wal = {"Source": "/srv/db/pg/wal", "Destination": "/wal", "RW": True}
    secret = {"Source": "/srv/db/password", "Destination": "/password", "RW": False}
    host.docker.run("pg", BY_PATH, wal, secret, wal | {"Source": "/srv/db2", "Destination": "/2"}, labels=OF_PROJECT)
    host.wait(1)
    assert inventory(host)["Mounts"] == {"pg:/data": "db", "pg:/wal": "db/pg/wal"}


def flaws(host):
    return " ".join(inventory(host)["LeftBehind"])


@pytest.mark.parametrize("told", [{}, {"Kind": "queued"}])
def test_a_service_that_install_would_refuse_is_named_and_goes_on(host, told):
    host.docker.declared = ["/data/db"]
    host.start("docker run -v /srv/db:/data pg", told)
    host.wait(1)
    assert ("-v /srv/db/db:/data/db" in flaws(host), host.agent.standing["Obstacle"]) == (True, "")
    assert [each.lives for each in host.named("command")] == ([] if told else [True])


@pytest.mark.parametrize("told", [{}, {"Kind": "queued"}])
def test_a_compose_file_is_judged_again_after_an_edit(host, told):
    part = {"image": "pg", "hostname": "pg", "volumes": [{"type": "bind", "source": "/srv/db", "target": "/data"}]}
    host.docker.config["services"]["pg"] = part
    host.start(COMPOSE, told)
    host.wait(1)
    assert flaws(host) == ""
    part["volumes"].append({"type": "volume", "source": "uploads", "target": "/uploads"})
    host.wait(17)
    assert "the local volume uploads" in flaws(host)
    part["volumes"].pop()
    host.wait(17)
    assert flaws(host) == ""


def test_a_compose_file_that_may_lie_on_the_volume_is_not_read_again_during_the_turn(host):
    config, host.docker.config = host.docker.config, ExitError("/srv/db/env is missing")
    host.start(COMPOSE)
    host.wait(1)
    host.docker.config = config
    host.wait(17)
    assert "/srv/db/env is missing" in flaws(host)


def test_a_long_cure_reaches_the_servers_whole(host):
    folder = "/long" * 10
    host.start(f"docker run -v /srv/db{folder}/app.db:{folder}/app.db pg")
    host.wait(1)
    assert flaws(host).endswith("keep the file there")
    assert max(map(len, inventory(host)["LeftBehind"])) <= LONGEST_ITEM


def test_the_mounts_of_a_scripts_container_are_judged_while_it_runs(host):
    host.start("sh -c 'docker run $IMAGE'")
    host.docker.run("pg", BY_PATH, UNNAMED | {"Name": "uploads"})
    host.wait(3)
    assert "-v /srv/db/uploads:/var/lib/pg" in flaws(host)


@pytest.mark.parametrize(
    ("options", "is_service", "is_named"),
    [("", True, True), ("", False, False), ("-h mine", True, False), ("--net=host", True, False)],
)
def test_a_services_container_has_the_same_host_name_in_each_turn(host, options, is_service, is_named):
    host.start(f"docker run {options} pg", {"IsService": is_service})
    assert ("--hostname=volstore-db" in host.command.words) == is_named


@pytest.mark.parametrize(
    ("facts", "is_being_changed", "trouble"),
    [
        ({"health": "unhealthy"}, False, "is unhealthy"),
        ({"health": "unhealthy"}, True, ""),
        ({"health": "unhealthy", "status": "paused"}, False, ""),
        ({"status": "dead", "exit_code": 137}, False, "has exited with 137"),
        ({"status": "restarting", "exit_code": 1, "restarts": 3}, False, "keeps crashing"),
        ({"status": "exited", "policy": "unless-stopped"}, False, ""),  # It has no data.
        ({"status": "exited", "exit_code": 1, "created": 0, "started": 0}, False, ""),  # It is of an earlier turn.
        ({"status": "exited", "exit_code": 1, "created": 0}, False, "has exited with 1"),
    ],
)
def test_a_sound_container_does_not_hide_the_trouble_of_another(host, facts, is_being_changed, trouble):
    host.start(COMPOSE)
    host.owner_runs_compose = is_being_changed
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    vars(host.docker.run("web", labels=OF_PROJECT)).update(facts)
    host.wait(1)
    assert inventory(host)["Crashing"].removeprefix("its container web ") == trouble


@pytest.mark.parametrize("period", ["STEADY_SECONDS", "CRASH_SECONDS"])
def test_crashes_add_up_and_are_forgotten_with_time(host, period):
    host.replace(LOOK_SECONDS=1, **{period: 3})
    host.start("docker run pg")
    container, reported = start_container(host, BY_PATH), []
    for restarts, seconds in ((2, 1), (3, 1), (3, 3)):
        container.restarts = restarts
        host.wait(seconds)
        reported.append(inventory(host)["Crashing"])
    assert reported == ["", "its container pg keeps crashing", ""]


def test_the_image_of_a_guest_is_not_reported_as_the_services(host):
    host.start("docker run pg")
    start_container(host, BY_PATH)
    host.wait(1)
    host.docker.run("guest", BY_PATH, image="backup")
    host.wait(1.5)
    assert inventory(host)["Used"] == {"pg": id_of("pg")}


@pytest.mark.parametrize(
    ("networks", "hook", "lacking"),
    [({"back", "front"}, "", ""), ({"back"}, "", "front"), ({"front"}, "", "back"), (set(), "on-start", "")],
)
def test_a_standby_needs_every_external_network_unless_its_hook_may_make_them(host, networks, hook, lacking):
    wanted = {name: {"name": name, "external": name != "own"} for name in ("back", "front", "own")}
    host.docker.config |= {"services": {"pg": {"networks": list(wanted)}}, "networks": wanted}
    host.docker.networks = networks
    host.start(COMPOSE, {"Kind": "queued"}, on_start=hook)
    assert inventory(host)["Doubt"].partition(";")[0].removeprefix("it lacks the external network ") == lacking


@pytest.mark.parametrize(
    ("file", "hook", "is_doubted"),
    [
        ("/etc/env", "", True),
        ("/etc/env", "on-start", False),
        ("/srv/logs/env", "", False),
        ("/nonexistent", "", False),
    ],
)
def test_a_standby_must_read_its_compose_file_unless_that_needs_a_volume_or_the_hook(host, file, hook, is_doubted):
    host.docker.config = OSError(f"a warning\n{file} is missing")
    host.start(COMPOSE, {"Kind": "queued"}, on_start=hook, paths={"db": "", "logs": "/srv/logs"})
    assert inventory(host)["Doubt"] == f"its Compose file can't be read: {file} is missing" * is_doubted


@pytest.mark.parametrize(("program", "is_lacking"), [("/srv/logs/bin/start", False), ("/srv/logs2/start", True)])
def test_the_program_may_lie_in_any_folder_of_any_volume(host, program, is_lacking):
    host.start(program, {"Kind": "queued"}, **TWO_VOLUMES)
    assert bool(host.agent.standing["Obstacle"]) == is_lacking


def test_a_standby_notices_new_images_of_the_holder_at_once_and_a_clean_up_later(host):
    host.replace(LOOK_SECONDS=2)
    host.start(told={"Kind": "queued"})
    host.agent.tell(Images={"pg": "1"})
    assert inventory(host)["Images"] == {"pg": id_of("pg")}
    host.docker.images.clear()
    host.wait(2)
    assert inventory(host)["Images"] == {"pg": ""}


def test_an_engine_that_fails_is_not_taken_for_one_without_images(host):
    host.docker.failing = {"image", "version"}
    host.start(told={"Kind": "queued", "Images": {"pg": "1"}})
    assert (inventory(host)["Images"], inventory(host)["Doubt"]) == ({}, "its images can't be checked: no answer")


@pytest.mark.parametrize(("hook", "mounts"), [("", {"pg": "", "pg:/data": "db/pg"}), ("on-start", {})])
def test_a_standby_reports_what_its_compose_file_would_start_only_while_it_can_read_that(host, hook, mounts):
    host.replace(LOOK_SECONDS=1)
    bind = {"type": "bind", "source": "/srv/db/pg", "target": "/data"}
    host.docker.config["services"]["pg"] = {"image": "pg:15", "volumes": [bind]}
    host.docker.images = {"pg:15", "pg:16"}
    host.start(COMPOSE, {"Kind": "queued", "Images": {"pg:16": "1"}}, on_start=hook)
    assert (inventory(host)["Mounts"], inventory(host)["Images"]["pg:16"]) == (mounts, id_of("pg:15"))
    host.docker.config = OSError("no file")
    host.wait(1)
    assert (inventory(host)["Mounts"], inventory(host)["Images"]) == ({}, {"pg:16": id_of("pg:16")})


def test_a_holder_needs_neither_its_compose_file_nor_its_program_any_more(host):
    host.replace(LOOK_SECONDS=1)
    host.start(f"/opt/{COMPOSE}")
    host.docker.config = OSError("no file")
    host.wait(1.5)
    assert (inventory(host)["Doubt"], host.agent.standing["Obstacle"]) == ("", "")


@pytest.mark.parametrize(
    ("facts", "is_ready"),
    [({"status": "exited"}, True), ({"status": "exited", "exit_code": 1}, False), ({"restarts": 1}, False)],
)
def test_a_project_is_ready_beside_a_finished_migration_but_not_just_after_a_crash(host, facts, is_ready):
    host.start(COMPOSE)
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    vars(host.docker.run("migration", labels=OF_PROJECT)).update(facts)
    host.wait(2)
    assert (host.agent.standing["Unready"] == "") == is_ready


@pytest.mark.parametrize(("command", "told"), [(COMPOSE, {}), ("docker run pg", LAST_HOLDER)])
def test_a_start_does_not_wait_for_an_engine_that_has_stopped_answering(host, command, told):
    host.start(command, told)
    host.docker.failing = {"ps"}
    host.wait(1.5)
    assert host.agent.standing["Unready"] == ""


@pytest.mark.parametrize(
    ("command", "hook", "is_misplaced"),
    [
        (COMPOSE, "", True),
        (COMPOSE, "dump /srv/logs", False),
        (COMPOSE, "dump $VOLSTORE_PATH_2", False),
        (COMPOSE, "dump /srv/db", True),
        (f"sh -c '{COMPOSE}'", "", False),
    ],
)
def test_each_volume_needs_a_container_unless_a_hook_or_a_script_may_use_it(host, command, hook, is_misplaced):
    host.start(command, on_stop=hook, **TWO_VOLUMES)
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    host.wait(1.5)
    assert ("no container mounts volume logs" in inventory(host)["Findings"]["Misplaced"]) == is_misplaced


def test_the_last_holders_images_count_as_used_while_their_containers_may_still_come(host):
    host.replace(FRESH_SECONDS=2)
    host.start(COMPOSE, {"Images": {"pg": id_of("pg"), "web": id_of("web")}})
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    host.wait(1.5)
    assert set(inventory(host)["Used"]) == {"pg", "web"}
    host.wait(1)
    assert set(inventory(host)["Used"]) == {"pg"}


def test_a_script_owns_the_containers_that_come_soon_after_its_first_and_no_others(host):
    host.replace(FRESH_SECONDS=1.5, LOOK_SECONDS=1)
    host.docker.run("earlier", READ_ONLY, image="earlier").started -= 1
    host.wait()
    host.start("sh -c 'docker run $IMAGE'")
    for name in ("pg", "web", "later"):
        host.docker.run(name, BY_PATH, image=name)
        host.wait(1)
    assert (set(inventory(host)["Used"]), inventory(host)["Mounts"]) == ({"pg", "web"}, {":/data": "db"})


@pytest.mark.parametrize(("by", "is_excused"), [("nobody", False), ("policy", False), ("owner", True), ("new", True)])
def test_only_a_container_that_was_renewed_on_purpose_gets_another_start_period(host, by, is_excused):
    host.start(COMPOSE, health=Health(command="check", interval=1, timeout=1, retries=2, start_period=5))
    container = host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    host.wait(3.5)
    host.exits["check"] = 1
    if by == "new":
        host.docker.run("web", labels=OF_PROJECT)
    elif by != "nobody":
        container.start()
        container.restarts += by == "policy"
    host.wait(3)
    assert host.named("command")[0].lives == is_excused
