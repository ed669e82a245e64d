"""An application that has run without volstore keeps its rows when it becomes a service."""

import re
import subprocess

import pytest

from tests.parts import nightly
from tests.real_hosts.lab import until
from tests.real_hosts.services import hosts, service

__all__ = ["hosts", "service"]


def binds(refusal):
    """The binds that a refusal says to use, by their targets."""
    return {target: f"{source}:{target}" for source, target in re.findall(r"`-v? (/srv/\S+?):(/[^`]+)`", refusal)}


def rows(host, container, engine="docker", file="/data/rows"):
    return host.sh(f"{engine} exec {container} cat {file} 2>/dev/null").split()


def add_row(host, container, row, engine="docker", file="/data/rows"):
    host.sh(f"{engine} exec {container} sh -c 'echo {row} >> {file}'")


def started_by_hand(service, host, row="old"):
    """Returns the command with which the container db becomes a service."""
    service.type(host, "docker run -d --name db --restart always --network none -v $PWD/data:/data app:1")
    add_row(host, "db", row)
    return f"docker run --name db --network none -v {service.path}:/data app:1"


def test_a_project_keeps_its_rows_with_their_owners_through_a_move_and_a_power_cut(hosts, service):
    a, b = hosts
    parts = {
        "web": {"image": "app:1", "container_name": "web", "volumes": ["./data:/data"], "restart": "always"},
        "db": {"image": "app:1", "container_name": "db", "volumes": ["db:/data", "./acme.json:/acme.json"]},
    }
    parts["web"]["user"] = "999:998"
    service.compose({"db": {}}, **parts)
    service.type(a, "install -d -o 999 -g 998 -m 2750 data; echo key > acme.json; docker compose up -d")
    for name in parts:
        add_row(a, name, f"old-{name}")
    service.type(a, "ln -s rows data/link; ln data/rows data/same; truncate -s 1G data/sparse; chmod 640 data/rows")
    looking = "stat -c '%n %u %g %a %h %b' /data /data/rows /data/link /data/sparse"
    before = a.sh(f"docker exec web {looking}")

    web, acme, db = sorted(re.findall(r"`- (/srv/.*?)`", service.refused("docker compose up")), key=_by_place)
    parts["web"]["volumes"], parts["db"]["volumes"] = [web], [db, acme]
    service.compose(**parts)
    question = service.refused("docker compose up")
    assert ("give --yes" in question, f"{service.directory}/data (" in question) == (True, True), question
    assert (rows(a, "web"), list(service.files.iterdir())) == (["old-web"], [])
    service.install("docker compose up", "--yes")
    assert a.sh(f"docker exec web {looking}") == before
    add_row(a, "db", "on-a")
    assert "cop" not in service.install("docker compose up", "--yes").lower()

    service.move(b)
    add_row(b, "db", "on-b")
    b.power_cut()
    try:
        a.sh("volstore node fence --force --yes b")
        until(lambda: service.runs_on(a), "a takes over", 120)
    finally:
        b.boot()
        until(lambda: not b.run("volstore node fence --off b").returncode, "the fence ends")
    assert (rows(a, "web"), rows(a, "db")) == (["old-web"], ["old-db", "on-a", "on-b"])
    assert rows(a, "db", file="/acme.json") == ["key"]
    assert service.type(a, f"cat data/rows /var/lib/docker/volumes/{service.name}_db/_data/rows") == "old-web\nold-db\n"


def _by_place(bind):
    return ["/data:", "/acme", "_db:"].index(re.search("/data:|/acme|_db:", bind)[0])


@pytest.mark.parametrize("engine", ["podman", *nightly(["docker", "docker --rm"])])
def test_a_container_keeps_the_rows_of_a_volume_and_of_its_layer(hosts, service, engine):
    a, b = hosts
    engine, _, removal = engine.partition(" ")
    for host in hosts if engine == "podman" else ():
        host.sh("podman image exists app:1 || docker save app:1 | podman load")
    run, volume = f"{engine} run --name db --network none", f"-v {service.name}-old:/data"
    a.sh(f"{run} -d {removal} {volume} app:1; {engine} exec db sh -c 'mkdir /more; chown 70 /more'")
    add_row(a, "db", "old", engine)
    add_row(a, "db", "inside", engine, "/more/rows")
    cures = binds(service.refused(f"{run} {volume} app:1"))
    service.install(f"{run} -v {cures['/data']} -v {cures['/more']} app:1", "--yes")
    service.move(b)
    assert (rows(b, "db", engine), rows(b, "db", engine, "/more/rows")) == (["old"], ["inside"])
    assert b.sh(f"stat -c %u {cures['/more'].partition(':')[0]}") == "70\n"
    service.is_healthy()


def test_a_copy_that_a_power_cut_has_interrupted_is_served_nowhere_and_is_made_again(hosts, service):
    a, b = hosts
    command = started_by_hand(service, a)
    a.write("/usr/local/bin/cp", '#!/bin/sh\n/bin/cp "$@"; echo half > "$4/rows"; sleep 600\n', "755")
    typed = f"cd {service.directory}; volstore service install --yes {service.name} {service.path} -- {command}"
    with subprocess.Popen(a.command(typed), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL):
        try:
            until(lambda: any("half" in file.read_text() for file in service.files.rglob("rows")), "it copies")
        finally:
            a.boot()
    a.sh("rm /usr/local/bin/cp; systemctl start docker")
    b.run(typed)
    service.has("service-down", "hasn't finished copying", 120)
    assert (b.sh("docker ps -aq"), [path.name for path in service.files.iterdir()]) == ("", [".volstore-copy"])

    add_row(a, "db", "after-the-boot")
    service.install(command, "--yes")
    service.move(b)
    assert rows(b, "db") == ["old", "after-the-boot"]
    assert sorted(path.name for path in service.files.iterdir()) == ["rows", "starts"]
    a.sh("systemctl restart docker")
    assert a.sh("docker ps -q") == ""


def test_a_volume_that_is_too_small_leaves_the_application_running(hosts, service):
    a, top = hosts[0], f"/srv/shared/{service.name}"
    command = started_by_hand(service, a).replace(":/data", f"/data:/data -v {service.path}/more:/more")
    a.sh(f"mount -t tmpfs -o size=1m small {top}")
    a.sh("docker exec db sh -c 'mkdir /more; head -c 2000000 /dev/urandom > /data/big'")
    assert "free, and the data takes" in service.refused(command, "--yes")
    a.sh("docker exec db mv /data/big /more")  # Only the copy shows the size of a layer.
    assert "volstore volume expand" in service.refused(command, "--yes")
    add_row(a, "db", "later")
    a.sh(f"test ! -e /etc/systemd/system/{service.unit}.service; mount -o remount,size=8m {top}")
    service.install(command, "--yes", on=[a])
    assert (rows(a, "db"), a.sh(f"stat -c %s {service.path}/more/big")) == (["old", "later"], "2000000\n")


def test_a_second_host_neither_replaces_nor_mixes_with_the_volumes_data(hosts, service):
    a, b = hosts
    command = started_by_hand(service, a)
    started_by_hand(service, b, "other")
    service.install(command, "--yes", on=[a])
    assert "the volume is in use" in service.refused(command, "--yes", on=b)
    a.sh(f"volstore service uninstall {service.name}")
    refusal = service.refused(command, "--yes", on=b)
    assert ("already has data" in refusal, rows(b, "db")) == (True, ["other"]), refusal
    b.sh(re.search("run `(.*?)`", refusal)[1])
    service.install(command, on=[b])
    assert ((service.files / "rows").read_text(), service.type(b, "cat data/rows")) == ("old\n", "other\n")


@pytest.mark.nightly
def test_a_project_that_was_taken_down_first_is_not_served_empty(hosts, service):
    a = hosts[0]
    db = {"image": "app:1", "container_name": "db", "volumes": ["db:/data"]}
    service.compose({"db": {}}, db=db)
    service.type(a, "docker compose up -d")
    add_row(a, "db", "old")
    service.type(a, "docker compose down")
    service.compose(db=db | {"volumes": [f"{service.path}/db:/data"]})
    assert "Put the former mounts back" in service.refused("docker compose up", "--yes")
    service.compose({"db": {}}, db=db)
    service.refused("docker compose up")
    service.compose(db=db | {"volumes": [f"{service.path}/db:/data"]})
    service.install("docker compose up", "--yes")
    assert rows(a, "db") == ["old"]


@pytest.mark.nightly
def test_a_folder_that_is_named_after_the_containers_random_host_name_is_found_again(hosts, service):
    a = hosts[0]
    name = a.sh("docker run -d --name db --network none -v /data broker")[:12]
    run = f"docker run --name db --network none -v {service.path}:/data"
    assert f"`--hostname {name}`" in service.refused(f"{run} broker", "--yes")
    typed = f"volstore service install {service.name} {service.path} -- {run} --hostname {name} broker"
    assert "Nothing was changed" in service.type(a, f"echo n | script -qc '{typed}' /dev/null")
    service.type(a, f"echo y | script -qec '{typed}' /dev/null")
    assert len(service.starts(name)) == 2


def test_a_store_that_saves_only_when_it_stops_is_not_left_out(hosts, service):
    a = hosts[0]
    saving = "trap 'mkdir -p /db; echo 500 > /db/dump.rdb; exit' TERM; while :; do sleep 0.1; done"
    store = {"image": "tool", "container_name": "store", "volumes": ["./data:/data"], "command": ["sh", "-c", saving]}
    service.compose(store=store)
    service.type(a, "docker compose up -d")
    add_row(a, "store", "old")
    service.compose(store=store | {"volumes": (mounts := [f"{service.path}/data:/data"])})
    cure = binds(service.refused("docker compose up", "--yes"))["/db"]
    assert rows(a, "store") == ["old"]
    service.compose(store=store | {"volumes": [*mounts, cure]})
    service.install("docker compose up", "--yes", on=[a])
    assert (rows(a, "store"), rows(a, "store", file="/db/dump.rdb")) == (["old"], ["500"])
