"""Helpers that the tests of whole node agents share."""

import http.client
import json
import shutil
from typing import Any
from urllib.parse import urlsplit

from tests.hosts.csi.fleet import Fleet, Host
from tests.hosts.csi.world import until
from tests.replay import REFERENCE

EXCHANGES = [json.loads(line) for line in (REFERENCE / "csi-exchanges.jsonl").read_text().splitlines()]


class Family:
    """Drivers of one name as `take_fingerprint` asks them."""

    def __init__(self, name: str) -> None:
        self._said = {one["call"]: one for one in reversed(EXCHANGES) if one["driver"].startswith(name)}

    async def call(self, name: str, request: dict[str, Any], *, timeout_seconds: float) -> dict[str, Any]:
        response: dict[str, Any] = self._said[name]["response"]
        return response


def ask_snapshot_route(fleet: Fleet, method: str, body: bytes | None = None, query: str = "") -> bytes:
    at = urlsplit(fleet.servers[0].url)
    connection = http.client.HTTPConnection(at.hostname or "", at.port, timeout=60)
    try:
        connection.request(method, f"/v1/operator/snapshot{query}", body)
        answer = connection.getresponse()
        found = answer.read()
        assert answer.status == 200, found
        return found
    finally:
        connection.close()


def rebuild(fleet: Fleet, backup: bytes) -> None:
    """Lose the cluster, and restore the backup into a new one. A restore into the same cluster forgets no holder."""
    (server,) = fleet.servers
    server.kill()
    shutil.rmtree(server.folder / server.name)
    fleet.serve()

    def restores() -> bool:
        try:
            ask_snapshot_route(fleet, "PUT", backup, "?hosts_checked=true")
        except AssertionError as refusal:
            if "hasn't said yet what it has" not in str(refusal):
                raise
            return False
        return True

    until(restores, "the backup is restored")


def two_hosts(fleet: Fleet) -> tuple[Host, Host]:
    one, two = fleet.host("h1"), fleet.host("h2")
    for host in (one, two):
        host.start()
    one.ready()
    fleet.volume()
    return one, two.ready()


def one_host(fleet: Fleet) -> Host:
    host = fleet.host("h1")
    host.start()
    host.ready()
    fleet.volume()
    return host


def nothing_left(*hosts: Host, doubts: bool = False) -> None:
    """`doubts`: a call failed or was cut off, so the agent remembers for some time that it may be carried out late."""
    for host in hosts:
        until(
            lambda host=host: [one for one in host.leftovers() if not doubts or not one.endswith(".json")] == [],  # type: ignore[misc]
            lambda host=host: f"{host.leftovers()} {host.text()}",  # type: ignore[misc]
        )
