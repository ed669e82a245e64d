"""The volume plugin of a real node agent, asked as Docker and podman ask."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest

from tests.csi.fleet import fleet_of
from tests.csi.world import PLUGIN, needs_root, until

pytestmark = needs_root

ABOUT, *CASES = map(json.loads, (Path(__file__).parents[2] / "reference/engine-calls.jsonl").read_text().splitlines())
CLOSED = "connection closed"


class Engine:
    def __init__(self, host, name="docker 26.1"):
        self.path = socket_of(host)
        self.headers = ABOUT["headers"].get(name) or ABOUT["headers"]["podman"]

    def send(self, method, body):
        data = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        headers = {**self.headers, **ABOUT["headers"]["all"], "Content-Length": len(data)}
        lines = [f"POST /{'Plugin' if method == 'Activate' else 'VolumeDriver'}.{method} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(120)
        connection.connect(str(self.path))
        connection.sendall("\r\n".join([*lines, "", ""]).encode() + data)
        return connection

    def call(self, method, body=None):
        """The answer, or CLOSED. It has an `Err` exactly if its status is 500."""
        with self.send(method, body) as connection, connection.makefile("rb") as file:
            head, _, content = file.read().partition(b"\r\n\r\n")
        if not head:
            return CLOSED
        answer = json.loads(content)
        assert head.split()[1] == (b"500" if "Err" in answer else b"200")
        return answer

    def has(self, name):
        return "Volume" in self.call("Get", {"Name": name})

    def names(self):
        return [volume["Name"] for volume in self.call("List")["Volumes"]]

    def create(self, name, **options):
        return self.call("Create", {"Name": name, "Opts": options})

    def mount(self, name, id="1"):
        answer = self.call("Mount", {"Name": name, "ID": id})
        assert "Err" not in answer, answer
        return Path(answer["Mountpoint"])

    def unmount(self, name, id="1"):
        assert self.call("Unmount", {"Name": name, "ID": id}) == {}

    def remove(self, name):
        return self.call("Remove", {"Name": name})


def socket_of(host):
    return host.root / "engines.sock"


def start_agent(host):
    host.start_agent("--engine-socket", str(socket_of(host)))
    until(lambda: host.run("mounts")[0] == 0, host.text)


def node(fleet, name="h1"):
    host = fleet.host(name)
    host.start_driver()
    start_agent(host)
    return host.ready()


def put_class(fleet, name, **fields):
    fleet.ask("PUT", f"/v1/class/{name}", {"Name": name, "PluginID": PLUGIN, **fields})
    assert fleet.ask("GET", f"/v1/class/{name}")


def listed(fleet):
    return [volume["ID"] for volume in fleet.ask("GET", "/v1/volumes", type="csi")]


def counts(host):
    rows = json.loads(host.run("mounts", "--json")[1])
    return [hold["Count"] for row in rows for hold in row["Holds"]]


@pytest.fixture
def fleet(tmp_path):
    with fleet_of(tmp_path) as made:
        yield made


def test_mounts_are_counted_and_the_mount_point_goes_with_the_last(fleet):
    host, other = node(fleet), node(fleet, "h2")
    fleet.volume()
    docker = Engine(host)
    path = docker.mount("db1")
    assert docker.mount("db1") == path  # docker cp
    docker.unmount("db1")
    assert counts(host) == [1]
    assert docker.call("Path", {"Name": "db1"}) == {"Mountpoint": str(path)}
    assert "h1" in Engine(other).call("Mount", {"Name": "db1", "ID": "1"})["Err"]

    host.kill_agent()
    start_agent(host)
    docker.unmount("db1")
    docker.unmount("db1", "never mounted")

    assert (Engine(other).mount("db1") / "data").read_text() == "precious"
    assert not path.exists()


def test_names_are_known_without_a_registry_and_without_a_copy_nothing_is_denied(fleet):
    host = node(fleet)
    fleet.volume()
    put_class(fleet, "fast", Prefix="fast-")
    copy = host.root / "state/names-default.json"
    until(lambda: copy.exists() and "db1" in copy.read_text() and "fast-" in copy.read_text(), "the copy follows")
    fleet.servers[0].kill()
    host.kill_agent()
    start_agent(host)
    docker = Engine(host)

    assert (docker.has("db1"), docker.has("fast-new"), docker.has("other")) == (True, True, False)
    assert docker.names() == ["db1"]
    assert "registry" in docker.create("other")["Err"]

    host.kill_agent()
    copy.write_text("{damaged")
    start_agent(host)
    assert [docker.call("Get", {"Name": "db1"}), docker.call("List")] == [CLOSED, CLOSED]
    fleet.serve()
    until(lambda: docker.has("db1"), "the names are back")
