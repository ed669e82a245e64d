"""What a run finds out about its containers and images, on the host of model.py. The servers decide moves by that."""

import pytest

from tests.run.model_docker import BY_PATH, COMPOSE, OF_PROJECT, id_of
from volstore.protocol.service_events import FAILED
from volstore.protocol.service_states import MAINTENANCE, RUNNING
from volstore.run.service import NOT_STARTED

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
    assert (last["Used"], last["Mounts"], last["LeftBehind"]) == ({"pg": id_of("pg")}, {":/data": "db"}, [])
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
    assert inventory(host)["LeftBehind"] == [f"the unnamed volume at {mounts[-1]['Destination']}"]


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
