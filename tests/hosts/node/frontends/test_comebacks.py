"""Containers and fstab through outages, lost names and slow drivers, with a real registry, node agent and driver.
tests/real_hosts/test_comebacks.py has the parts that need real engines and systemd."""

import json
import os
import re
import signal
import socket
import time

import pytest

from tests.forked import Program
from tests.hosts.csi.driver import Fault
from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.frontends.engines import Engine, listed, node, put_class, start_agent
from tests.hosts.node.frontends.helpers import mount
from volstore.hosts.node.holds.hold_claims import LINGER_SECONDS

pytestmark = needs_root


@pytest.fixture
def fleet(tmp_path):
    with fleet_of(tmp_path) as made:
        yield made


def attachments(fleet, host):
    return fleet.ask("GET", f"/v1/node/{host.id}/volumes")["Attachments"]


def test_a_mounted_volume_serves_a_restart_without_servers_and_a_release_waits_for_the_registry(fleet):
    host = node(fleet)
    fleet.volume()
    docker = Engine(host)
    path = docker.mount("db1")
    fleet.servers[0].kill()
    docker.unmount("db1")
    time.sleep(LINGER_SECONDS + 0.5)  # Its release begins, and nothing shows that without a server.
    assert docker.mount("db1", "2") == path
    docker.unmount("db1", "2")
    host.kill_agent()
    start_agent(host)
    assert docker.mount("db1", "3") == path

    fleet.serve()
    until(lambda: [row["State"] for row in json.loads(host.run("mounts", "--json")[1])] == ["published"], host.text)
    assert (path / "data").read_text() == "precious"
    assert fleet.shown()["WriteAllocs"]

    docker.unmount("db1", "3")
    fleet.faults(Fault(call="ControllerUnpublishVolume", kind="delay", seconds=1))
    assert host.run("node", "release", "--wait", "80s")[0] == 0
    assert attachments(fleet, host) == []


@pytest.fixture
def slow_host(fleet, monkeypatch):
    monkeypatch.setattr("tests.hosts.csi.fleet._AGENT", Program("tests.hosts.node.frontends.slow_agent", ()))
    host = node(fleet)
    fleet.volume()
    return host


def last_step(host):
    return re.findall(r"step\W+(\w*(?:publish|bind))", host.text().partition("search_began")[2])[-1:]


def test_a_container_that_comes_during_an_unmount_gets_a_mount_that_stays(slow_host):
    docker = Engine(slow_host)
    docker.mount("db1")
    docker.unmount("db1")
    until(lambda: "search_began" in slow_host.text(), slow_host.text)

    path = docker.mount("db1", "2")

    assert last_step(slow_host) == ["publish"]
    assert (path / "data").read_text() == "precious"


def unmount_without_waiting(host, path):
    """Hangs up once the servers have the release, as Ctrl-C does."""
    with socket.socket(socket.AF_UNIX) as client, client.makefile() as lines:
        client.connect(str(host.socket))
        client.sendall(json.dumps({"Do": "unmount", "What": str(path), "Wait": 80}).encode() + b"\n")
        assert any(json.loads(line).get("Text") == "released" for line in lines)
        client.shutdown(socket.SHUT_WR)
        lines.read()


def test_a_mount_that_takes_an_unmount_back_ends_with_a_path_that_stays(slow_host):
    path = slow_host.user / "db"
    assert slow_host.run("mount", "db1", str(path))[0] == 0
    unmount_without_waiting(slow_host, path)

    assert slow_host.run("mount", "db1", str(path))[0] == 0

    assert last_step(slow_host) == ["bind"]
    assert (path / "data").read_text() == "precious"


def test_a_container_does_not_join_a_mount_whose_release_is_on_its_way(slow_host):
    unmount_without_waiting(slow_host, slow_host.mount())

    path = Engine(slow_host).mount("db1")

    until(lambda: not (slow_host.user / "db1").exists(), slow_host.text)
    assert (path / "data").read_text() == "precious"


def test_a_second_reader_waits_until_the_mount_is_read_only(fleet, slow_host):
    fleet.faults(Fault(call="NodePublishVolume", kind="ignores_readonly"))
    docker = Engine(slow_host)
    with docker.send("Mount", {"Name": "db1.read-only", "ID": "1"}):
        until(lambda: "remount_began" in slow_host.text(), slow_host.text)

        assert os.statvfs(docker.mount("db1.read-only", "2")).f_flag & os.ST_RDONLY


@pytest.mark.parametrize("keep_deleted", ["0s", "1h"], ids=["destroyed", "into-the-bin"])
def test_a_used_name_gets_no_new_disk_until_its_volume_is_deleted(fleet, keep_deleted):
    host = node(fleet)
    put_class(fleet, "fast", Prefix="fast-", KeepDeleted=keep_deleted)
    docker = Engine(host)
    fleet.volume()
    for name in ("db1", "fast-db"):
        assert docker.has(name)
        docker.mount(name)
        docker.unmount(name)
    assert host.run("node", "release", "--wait", "80s")[0] == 0
    fleet.ask("DELETE", "/v1/volume/csi/db1")
    fleet.ask("DELETE", "/v1/volume/csi/fast-db/delete")
    assert listed(fleet) == []
    host.kill_agent()
    start_agent(host)

    assert docker.has("db1")  # Otherwise Docker would make a local volume of that name.
    assert "docker volume rm db1" in docker.call("Mount", {"Name": "db1", "ID": "1"})["Err"]
    assert "this host has used it" in Engine(host, "podman").create("db1", **{"class": "fast"})["Err"]
    code, _, said = mount(host, host.user / "db", "class=fast")
    assert (code, "this host has used it" in said) == (32, True)
    assert len(fleet.calls("CreateVolume")) == 1

    docker.mount("fast-db")
    assert len(fleet.calls("CreateVolume")) == 2


def test_a_missing_volumes_data_is_named_to_a_service_and_to_a_first_use(fleet):
    host = node(fleet)
    put_class(fleet, "fast", KeepDeleted="1h")
    fleet.ask("PUT", "/v1/volume/csi/db/create", {"Volumes": [{"ID": "db", "Class": "fast"}]})
    fleet.ask("DELETE", "/v1/volume/csi/db/delete")

    code, _, said = host.run("run", "--socket", str(host.socket), "db", "-", "--", "true")
    assert (code, "its data is in the bin" in said, "volstore volume restore -- db" in said) == (1, True, True), said
    code, _, said = host.run("mount", "--class", "fast", "db", "-")
    assert (code, "Warning: volume db is created empty" in said) == (0, True), said
    assert "Warning" not in host.run("mount", "--class", "fast", "other", "-")[2]


def test_a_create_that_the_driver_refuses_leaves_no_order_behind(fleet):
    host = node(fleet)
    put_class(fleet, "fast")
    docker = Engine(host)
    for options, words in (
        ({"ro": "true"}, "db1.read-only"),
        ({"owner": "a b"}, "invalid owner"),
        ({"owner": "1:2", "group": "3"}, "given twice"),
        ({"clone": "none"}, 'no volume "none" to clone'),
        ({"snapshot": "none"}, "no snapshot's name"),
        ({"snapshot": "a", "clone": "b"}, "not both"),
        ({"clone": ""}, "needs a value"),
    ):
        assert words in docker.create("db1", **options)["Err"]
    assert "create that first" in docker.create("db1.read-only")["Err"]
    fleet.faults(Fault(call="CreateVolume", kind="fails", code="INVALID_ARGUMENT", text="far too large"))
    if "Err" in (answer := docker.create("db1", size="5TiB")):  # On a busy machine the refusal may come too late.
        assert "far too large" in answer["Err"]
        assert not docker.has("db1")
    until(lambda: "failed" in str(fleet.ask("GET", "/v1/volumes/operations")), "the create fails")

    assert docker.create("db1", size="1MiB", owner="7:8") == {}
    found = docker.mount("db1").stat()
    assert (found.st_uid, found.st_gid, fleet.shown()["RequestedCapacityMin"]) == (7, 8, 1 << 20)


def test_refusals_that_repeat_are_a_problem_until_a_start_succeeds(fleet):
    host = node(fleet)
    docker = Engine(host)

    def problems():
        return [one for one in fleet.ask("GET", "/v1/operator/health")["Details"] if one["Kind"] == "start-refused"]

    for name in ("x" * 300, "db1") * 3:
        assert "Err" in docker.call("Mount", {"Name": name, "ID": "1"})
    (problem,) = until(problems, host.text)
    assert "a container on node h1 can't start without volume db1: volume not found" in problem["Text"]
    fleet.volume()
    docker.mount("db1")
    until(lambda: not problems(), host.text)


def test_a_command_says_what_it_waits_for_while_a_server_is_silent(tmp_path):
    # After a missed heartbeat, the command would name that instead.
    with fleet_of(tmp_path, flags=("--min-heartbeat-ttl", "5m")) as fleet:
        host = node(fleet)
        fleet.volume()
        fleet.servers[0].send(signal.SIGSTOP)
        with host.popen("mount", "db1", str(host.user / "db")) as waiting:
            said = waiting.stderr.readline()
            fleet.servers[0].send(signal.SIGCONT)
            waiting.communicate()
    assert (said.startswith("waits: "), "answered yet" in said, waiting.returncode) == (True, True, 0)


def test_a_mount_that_still_waits_at_a_shutdown_leaves_no_volume_behind(fleet):
    first, second = node(fleet), node(fleet, "h2")
    fleet.volume()
    Engine(first).mount("db1")
    path = second.user / "db"
    path.mkdir()
    os.kill(first.driver.pid, signal.SIGSTOP)  # The volume can't leave the first host until SIGCONT.
    Engine(first).unmount("db1")
    until(lambda: "unpublishing" in first.run("mounts", "--json")[1], first.text)
    with second.popen("node", "mount-helper", "db1", str(path), "-n", "-o", "defaults") as waiting:
        try:
            until(lambda: "h1" in waiting.stderr.readline(), second.text)
            assert second.run("node", "release", "--wait", "80s")[0] == 0
        finally:
            os.kill(first.driver.pid, signal.SIGCONT)
        _, said = waiting.communicate()
    assert (waiting.returncode, "shutting down" in said) == (32, True), said
    assert attachments(fleet, second) == []
