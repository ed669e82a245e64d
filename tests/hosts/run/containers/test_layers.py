"""Data in a container's own layer is reported, and a job doesn't write beside its own image. See model.py."""

import contextlib
import os
from types import SimpleNamespace

import pytest

from tests.hosts.run.model_docker import BY_NAME, BY_PATH
from volstore.hosts.run.containers import clients
from volstore.linux.engines import containers, layers
from volstore.linux.engines.containers import Container, Running
from volstore.linux.engines.layers import Layer

RUN = "docker run -v /srv/db:/data pg"


def inventory(host):
    return host.agent.standing["Inventory"]


def finding(host):
    found = inventory(host)
    assert found["Findings"]["WouldDelete"] is bool(found["Remarks"]["Finding"])
    return found["Remarks"]["Finding"]


def test_the_kernel_shows_the_files_that_are_open_for_writing_outside_the_mounts(tmp_path, monkeypatch):
    mounts = [SimpleNamespace(point=point) for point in ("/", f"{tmp_path}/data", f"{tmp_path}/bound")]
    monkeypatch.setattr(containers, "all_mounts", lambda _: mounts)
    for folder in ("data", "logs"):
        (tmp_path / folder).mkdir()
    rows, logs = ("database", "rows.log", "logs/000003.log", "logs/app.db"), ("logs/gc.log", "supervisord.log")
    with contextlib.ExitStack() as stack:
        for name in (*rows, *logs, "read", "data/rows", "bound", "app.pid", "deleted"):
            (tmp_path / name).touch()
            stack.enter_context((tmp_path / name).open("r" if name == "read" else "a"))
        (tmp_path / "deleted").unlink()
        own = Running(Container("docker", "1"), ((0, os.getpid()),), None)
        found = layers.open_for_writing(own, lambda path: not path.startswith(str(tmp_path)))
    assert found == {f"{tmp_path}/{name}" for name in rows}


def test_a_file_that_stays_open_counts_until_it_is_deleted_and_stops_nothing(host):
    host.start(RUN)
    own = host.docker.run("pg", BY_PATH)
    own.layer = {"/etc/settings": True, "/var/log/pg": True}
    host.wait(1.5)
    own.layer["/etc/settings"] = False
    host.wait(14)
    assert (finding(host), inventory(host)["Remarks"]["IsSettled"]) == ("", True)
    own.layer["/app/db/rows"] = True
    host.wait(11)
    assert finding(host) == "layer /app/db"
    own.layer["/app/db/rows"] = False
    host.wait(6)
    assert (finding(host), own.lives, host.has_released) == ("layer /app/db", True, False)
    del own.layer["/app/db/rows"]
    host.wait(6)
    assert finding(host) == ""


@pytest.mark.parametrize(("accepted", "left"), [("layer /app", ""), ("layer /other", "layer /app")])
def test_the_owner_may_accept_the_place(host, accepted, left):
    host.start(RUN, {"Accepted": [accepted]})
    host.docker.run("pg", BY_PATH).layer = {"/app/index": True}
    host.wait(6)
    assert finding(host) == left


@pytest.mark.parametrize(
    ("files", "saved", "mend"),
    [
        ("/app/db/a /app/db/a-wal", "app/db &&", "bind /srv/db/saved-123456/app/db:/app/db on"),
        ("/var/lib/pg/base/1 /var/lib/pg/wal/2 /opt/x/y", "opt/x var/lib/pg &&", ":/opt/x and /srv/db/saved-"),
        ("/app/a /app/b/c", "app &&", ":/app on"),
        ("/rows /rows-wal", "rows rows-wal &&", "use the copy in /srv/db/saved-123456"),
        ("/my app/rows", "'my app' &&", ":/my app on"),
        ("/app/x.db-wal", "app && cp -aT /srv/db/x.db /srv/db/saved-123456/app/x.db &&", ":/app on"),
    ],
)
def test_the_cure_copies_every_folder_with_data(files, saved, mend):
    layer, bound = Layer(), {"Source": "/srv/db/x.db", "Destination": "/app/x.db"}
    layer.files = set(files.replace(" /", "\n/").splitlines())
    text = layer.advice(Container("docker", "123456789"), "db", [bound], "/srv/db", "maintain")
    assert f"docker export db | tar --numeric-owner -xC /srv/db/saved-123456 {saved} docker kill db`" in text
    assert mend in text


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
