"""Data in a container's own layer is reported, and a job doesn't write beside its own image. See model.py."""

import os

import pytest

from tests.hosts.run.model_docker import BY_NAME, BY_PATH, COMPOSE, OF_PROJECT
from volstore.hosts.run.containers import clients
from volstore.linux.engines import layers
from volstore.linux.engines.compose import PROJECT_LABEL

RUN = "docker run -v /srv/db:/data pg"


def inventory(host):
    return host.agent.standing["Inventory"]


def finding(host):
    found = inventory(host)
    assert found["Findings"]["WouldDelete"] is bool(found["Remarks"]["Finding"])
    return found["Remarks"]["Finding"]


def test_only_files_outside_the_mounts_count_that_may_hold_data(tmp_path, monkeypatch):
    monkeypatch.setattr(layers, "_mount_points_of", lambda pid: [f"{tmp_path}/bound"])
    rows = "database", "rows.log", "logs/000003.log", "logs/app.db", "my file"
    others = "logs/gc.log", "supervisord.log", "app.pid", "data/rows", "bound", "a/b.pyc", ".cache/x"
    for name in (*rows, *others):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "empty").mkdir()
    diff = "".join(f"A {path}\n" for path in tmp_path.rglob("*")) + f"C {tmp_path}\nC /etc\nC /etc/passwd\nD /bin/sh\n"
    mounts, expected = [f"{tmp_path}/data"], {f"{tmp_path}/{name}" for name in rows}
    assert set(layers.files_in(diff, mounts, os.getpid())) == expected
    assert set(layers.files_in(diff, mounts)) == expected | {f"{tmp_path}/empty"}
    os.utime(tmp_path / "database", (5, 5))
    for kind, created, number in (("A", 9, 1), ("C", 9, 0), ("C", 4, 1)):
        assert len(layers.files_in(f"{kind} {tmp_path}/database", [], os.getpid(), created)) == number


@pytest.mark.parametrize(
    ("files", "places"),
    [
        ("/app/db/a /app/db/wal/b /app/c", "/app /app/db"),
        ("/var/lib/pg/base/1 /var/lib/pg/wal/2 /var/lib/redis/dump", "/var/lib/pg /var/lib/redis"),
        ("/rows /rows-wal", "/rows /rows-wal"),
    ],
)
def test_the_files_of_one_database_have_one_place(files, places):
    assert layers.places_of(files.split()) == places.split()


def test_a_written_file_counts_until_it_is_deleted_and_stops_nothing(host):
    host.start(RUN)
    own = host.docker.run("pg", BY_PATH)
    own.layer = {"/etc/settings", "/var/log/pg", "/tmp/x", "/data/rows"}
    host.wait(16)
    assert (finding(host), inventory(host)["Remarks"]["IsSettled"]) == ("", True)
    own.layer.add("/app/db/rows")
    host.wait(4)
    assert (finding(host), own.lives, host.has_released) == ("layer /app/db", True, False)
    own.layer.remove("/app/db/rows")
    host.wait(4)
    assert finding(host) == ""


@pytest.mark.parametrize(
    ("accepted", "left"),
    [
        (["layer /app /my app/db"], "layer /app/db"),
        (["layer /app/db", "layer /app /my app/db"], ""),
        (["layer /other", "unnamed /app"], "layer /app /app/db /my app/db/wal"),
    ],
)
def test_the_owner_may_accept_places(host, accepted, left):
    host.start(RUN, {"Accepted": accepted})
    host.docker.run("pg", BY_PATH).layer = {"/app/index", "/app/db/rows", "/my app/db/wal/1"}
    host.wait(4)
    assert finding(host) == left


@pytest.mark.parametrize(("kind", "seconds"), [("revoked", 0.5), ("moved", 4)])
def test_a_slow_look_delays_no_failover_and_a_move_only_briefly(host, kind, seconds):
    host.start(RUN)
    host.docker.run("pg", BY_PATH)
    host.wait(4)
    host.docker.diff_seconds = 100
    host.wait(4)
    host.agent.take(kind)
    host.wait(seconds)
    assert host.has_released


def test_a_move_names_the_file_that_a_program_has_written_at_its_stop(host):
    host.start(RUN)
    own = host.docker.run("pg", BY_PATH)
    host.wait(4)
    own.layer = {"/cache/dump.rdb"}
    host.agent.take()
    host.wait(1)
    assert host.turn_over("Inventory")[0]["Remarks"]["LiesIn"] == f"docker container {own.container.id[:12]} at /cache"


@pytest.mark.parametrize(
    ("labels", "source", "found", "ends"),
    [
        ({PROJECT_LABEL: "shop"}, "/var/lib/docker/volumes/x/_data", "layer /rows", True),
        ({PROJECT_LABEL: "shop"}, "/run/docker.sock", "", True),
        ({PROJECT_LABEL: "other"}, "/opt/rows", "", False),
    ],
)
def test_a_container_that_a_part_has_started_is_named_for_its_data_and_ends_with_the_turn(
    host, labels, source, found, ends
):
    host.start(COMPOSE)
    host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    started = host.docker.run("started", {"Source": source, "Destination": "/rows", "RW": True}, labels=labels)
    host.wait(4)
    assert finding(host) == found
    host.signal()
    host.wait(1)
    assert started.lives is not ends


@pytest.mark.parametrize(
    ("told", "renews"),
    [({"WasHere": False, "Images": {"pg": "1"}}, True), ({"Images": {"pg": "1"}}, False), ({"WasHere": False}, False)],
)
def test_a_project_gets_new_containers_only_if_another_host_has_served(host, told, renews):
    host.start(COMPOSE, told)
    assert ("--force-recreate" in host.command.words) is renews


def returns_after_a_power_cut(host, files, kind="turn", accepted=()):
    """The project's container has these files, one look after the other. Another host serves before the next run."""
    host.start(COMPOSE, {"Accepted": accepted})
    old = host.docker.run("pg", BY_PATH, labels=OF_PROJECT)
    for old.layer in files:
        host.wait(12)
    host.close()
    old.end("power cut", 255)
    host.docker.diff_seconds, host.processes = 100, []
    host.start(COMPOSE, {"Kind": kind, "WasHere": False, "Images": {"pg": "1"}})
    host.wait(1)


@pytest.mark.parametrize(
    ("files", "accepted"), [([{"/tmp/x"}], []), ([{"/db/rows"}, set()], []), ([{"/db/rows"}], ["layer /db"])]
)
def test_a_start_waits_for_no_layer_in_which_health_names_nothing(host, files, accepted):
    returns_after_a_power_cut(host, files, accepted=accepted)
    assert ("--force-recreate" in host.command.words, host.docker.images) == (True, {"pg"})


@pytest.mark.parametrize(("kind", "starts"), [("turn", 1), ("queued", 0)])
def test_data_that_health_has_named_is_saved_as_an_image_that_health_names(host, kind, starts):
    returns_after_a_power_cut(host, [{"/db/rows"}], kind)
    (image,) = host.docker.images - {"pg"}
    assert (host.starts, inventory(host)["Remarks"]["LiesIn"]) == (starts, f"docker image {image}")


def test_a_start_fails_until_the_data_is_saved_or_its_container_is_removed(host):
    host.docker.failing = {"commit"}
    returns_after_a_power_cut(host, [{"/db/rows"}])
    assert (host.starts, "old containers can't be saved" in host.turn_over("Text")[0]) == (0, True)
    host.docker.remove("pg")
    host.agent.tell(Turn=1)
    host.wait(2)
    assert host.starts == 1


@pytest.mark.parametrize(
    ("image", "mount", "job", "starts"),
    [
        ("pg:17", BY_NAME, "db:/data", 0),
        ("pg", BY_NAME, "db:/data:ro", 1),
        ("pg", BY_NAME | {"RW": False}, "db:/data", 1),
        ("browser", BY_NAME, "db:/data", 1),
    ],
)
def test_a_job_does_not_write_beside_a_container_of_its_own_image(host, image, mount, job, starts):
    earlier = host.docker.run("earlier", mount, image=image)
    host.start(f"docker run -v {job} pg", {"IsService": False})
    host.expects_refusal = not starts
    assert (host.starts, earlier.lives) == (starts, True)
    assert starts or "docker stop earlier" in host.run.exception().message


@pytest.mark.parametrize(
    ("options", "is_reader"),
    [
        ("-v db:/data:ro -v /etc/db:/etc/db", True),
        ("-v db.read-only:/data", True),
        ("--mount src=db,dst=/data,readonly --name db", True),
        ('-v "$VOLSTORE_PATH/sub:/data:z,ro"', True),
        ("-v /srv/db:/data -v /etc/pg:/etc/pg:ro", False),
        ("-v db:/data:ro -v /srv/db/dumps:/dumps", False),
        ("-v $MOUNT", False),
        ("--mount src=db,dst=/data,readonly=true", True),
        ("--mount src=db,dst=/data,readonly=false", False),
        ("--mount src=db,dst=/data,ro=0", False),
    ],
)
def test_a_job_only_reads_if_each_of_its_mounts_of_the_volume_says_so(options, is_reader):
    assert clients.only_reads(f"docker run {options} pg", {"db": "/srv/db"}) is is_reader
