"""On the host of model.py, neither a name nor a wreck keeps a command from starting, and a standby names what would."""

import pytest

from tests.hosts.run.containers.test_inventory import inventory
from tests.hosts.run.model_docker import BY_NAME, BY_PATH
from volstore.hosts.run.containers import clients, taken_name

RUN = "docker run --name db.1 -v /srv/db:/data pg"
STANDBY = {"Kind": "queued"}


def stopped(host, command, seconds=60, name="db.1"):
    """Leave the container that a turn with this command has run for so many seconds, or one that was made by hand."""
    labels = {taken_name.START_LABEL: "earlier"} if command else {}
    old = host.docker.run(name, BY_PATH, labels=labels)
    old.created -= seconds
    old.end()
    return old


@pytest.mark.parametrize(
    ("earlier", "seconds", "started_again", "deed"),
    [
        (RUN, 1, 0, "remove"),
        (RUN, 60, 0, "rename"),
        ("", 1, 0, "rename"),
        (RUN, -3600, 0, "rename"),
        (RUN, 1, 1, "rename"),
    ],
)
def test_a_container_with_the_name_is_removed_only_if_it_has_ended_at_once(host, earlier, seconds, started_again, deed):
    """After a power cut, podman shows the end of a container's run before its last start."""
    stopped(host, earlier, seconds).started += started_again
    stopped(host, "", name="db-1")
    host.start(RUN, {"Accepted": ["empty"]})
    assert host.after("mount db") == [f"{deed} db.1", "start command"]


def test_a_later_turn_knows_the_container_of_this_turn_by_its_label(host):
    host.start(RUN)
    own = host.docker.run("pg", BY_PATH)
    own.name = "db.1"
    host.wait(2)
    host.agent.take()
    host.agent.tell(Turn=1)
    assert host.after("release db") == ["mount db", "remove db.1", "start command"]


def test_a_writer_with_the_name_is_stopped_and_kept(host):
    host.docker.run("db.1", BY_PATH)
    host.start(RUN)
    assert host.after("mount db") == ["stop db.1", "rename db.1", "start command"]


@pytest.mark.parametrize(("told", "runs"), [({"IsService": False}, False), ({}, True)])
def test_a_job_frees_no_name_and_a_running_stranger_keeps_its_name(host, told, runs):
    if runs:
        host.docker.run("db.1")
    else:
        stopped(host, RUN)
    host.start(RUN, told)
    assert host.after("mount db") == ["start command"]


@pytest.mark.parametrize("refuses", [{"rm"}, {"container"}, {"rm", "rename"}])
def test_a_wreck_with_the_name_blocks_nothing(host, refuses):
    old = stopped(host, RUN, 1)
    old.refuses = refuses
    host.start(RUN)
    host.wait(3)
    assert clients.name_in(host.command.words) != old.name
    assert (clients.name_in(host.command.words) == "db.1") is ("rename" not in refuses)


@pytest.mark.parametrize(
    ("status", "refuses", "starts"),
    [("dead", "update", 1), ("exited", "container", 1), ("exited", "update", 0), ("running", "container", 0)],
)
def test_only_a_container_that_can_not_run_is_passed_over_and_the_others_are_disarmed(host, status, refuses, starts):
    sound, wreck = (host.docker.run(name, BY_PATH, policy="always") for name in ("sound", "wreck"))
    sound.end()
    wreck.status, wreck.refuses = status, {refuses}
    host.start()
    assert host.starts == starts
    assert sound.policy == "no" or not starts


def test_a_writer_that_the_kernel_shows_is_no_wreck_although_the_engine_does_not_know_it(host):
    host.docker.run("of another engine", BY_NAME).refuses = {"container"}
    host.docker._listed = lambda options: []
    host.start(RUN)
    assert host.starts == 0


@pytest.mark.parametrize(("mounts", "words"), [([], "another running container has the name db.1"), ([BY_PATH], "")])
def test_a_standby_names_a_container_that_would_keep_the_name_and_does_not_touch_it(host, mounts, words):
    host.docker.run("db.1", *mounts)
    host.start(RUN, STANDBY)
    assert (inventory(host)["Doubt"].partition(";")[0], host.agent.standing["Obstacle"], host.deeds) == (words, "", [])


def test_a_standby_says_that_its_engine_would_not_answer_the_barrier(host):
    host.start(told=STANDBY)
    host.docker.failing = {"ps"}
    host.wait(10)
    assert "which containers could write the volume: no answer" in inventory(host)["Doubt"]
    host.docker.failing = set()
    host.wait(10)
    assert inventory(host)["Doubt"] == ""


@pytest.mark.parametrize(
    ("networks", "hook", "is_doubted"), [({"back"}, "", False), (set(), "", True), (set(), "x", False)]
)
def test_a_standby_looks_for_the_network_of_its_docker_run(host, networks, hook, is_doubted):
    host.docker.networks = networks
    host.start("docker run --network back pg", STANDBY, on_start=hook)
    assert ("lacks the external network back" in inventory(host)["Doubt"]) is is_doubted


@pytest.mark.parametrize(
    ("options", "networks"),
    [
        ("--network=a --net b", ["a", "b"]),
        ("--network host --network=none --network container:x --network slirp4netns:mtu=1", []),
        ("--network name=a,alias=db --network b:ip=192.0.2.1 --network c,d", ["a", "b", "c", "d"]),
        ("--network-alias a --network hosted", ["hosted"]),
    ],
)
def test_the_networks_of_a_command_are_those_that_somebody_must_have_made(options, networks):
    assert clients.networks_in(f"docker run {options} pg --network x".split()) == networks


@pytest.mark.parametrize(("image", "disarmed"), [("dump", ["sidecar"]), ("pg", [])])
def test_a_container_of_another_image_that_loses_its_restart_policy_is_reported(host, image, disarmed):
    host.docker.run("sidecar", BY_PATH, image=image, policy="always").end()
    host.start(RUN, STANDBY)
    assert inventory(host)["Remarks"]["Disarmed"] == disarmed
