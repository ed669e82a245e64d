"""Asks a real node agent's volume plugin as Docker and podman do."""

import json
import socket
from pathlib import Path

from tests.hosts.csi.world import PLUGIN, until

ABOUT, *CASES = map(json.loads, (Path(__file__).parents[3] / "reference/engine-calls.jsonl").read_text().splitlines())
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
