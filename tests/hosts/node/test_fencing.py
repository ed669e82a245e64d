"""Automatic failover with real processes: three servers, three node agents, and a fence program that is a script."""

import contextlib
import json
import signal
import subprocess
import sys
import urllib.request

import pytest

from tests.hosts.csi.driver import SECRET
from tests.hosts.csi.fleet import Fleet
from tests.hosts.csi.world import needs_root, until
from tests.process.agents import agents

pytestmark = needs_root

PROGRAM = """#!/bin/sh
while IFS== read -r name value; do eval "$name=\\$value"; done
echo "$action" >> "$plug.asked"
[ -e "$plug.broken" ] && { echo "login with $password failed" >&2; exit 1; }
case $action in
    off) echo off > "$plug" ;;
    status) [ "$(cat "$plug")" = on ] || exit 2 ;;
esac
"""
TIMES = ("--min-heartbeat-ttl", "3s", "--heartbeat-grace", "4s")


@pytest.fixture
def waiting(tmp_path):
    """h1 has the automatic volume db1, and a `volstore run` on h2 waits for it."""
    with agents(tmp_path, 3, *TIMES) as servers, contextlib.closing(Fleet(servers, attaches=True)) as made:
        for server in servers:
            server.flags = [*server.flags, "--audit-file", str(tmp_path / f"{server.name}.audit")]
        made.serve()
        programs = made.root / "programs"
        programs.mkdir(mode=0o755)
        (programs / "fence_script").write_text(PROGRAM)
        (programs / "fence_script").chmod(0o755)
        for name in ("h1", "h2", "h3"):
            host = made.host(name)
            (made.root / f"{name}.power").write_text("on")
            host.start_driver()
            host.start_agent("--fence-dir", str(programs))
        one, two, _ = (host.ready() for host in made.hosts)
        made.volume()
        made.ask("PUT", "/v1/volume/csi/db1/failover", {"Failover": "automatic"})
        code, _, err = one.run("mount", "--wait", "0s", "db1", str(one.user / "db1"))
        assert (code, "has no fence device" in err) == (1, True), err
        for host in (one, two):
            options = {"plug": str(made.root / f"{host.name}.power"), "password": SECRET}
            made.ask("PUT", f"/v1/node/{host.id}/fence-device", {"Program": "fence_script", "Options": options})
        one.mount()
        path = two.user / "db1"
        run = [sys.executable, "-m", "volstore", "run", f"--socket={two.socket}", "db1", path, "--"]
        with subprocess.Popen([*run, "cp", path / "data", tmp_path / "read by h2"]) as standby:
            try:
                until(lambda: made.ask("GET", "/v1/standbys"), "h2 waits")
                until(lambda: results(made, one) == ["on", "on"], "both other hosts have checked its device")
                yield made, standby
            finally:
                standby.kill()


def results(fleet, host):
    return [check["Result"] for check in fleet.ask("GET", f"/v1/node/{host.id}/fence-device")["Checks"]]


def fence(fleet):
    return next(iter(fleet.ask("GET", "/v1/fences") or ()), {})


def test_a_host_that_dies_with_the_leader_is_fenced_once_its_device_works(waiting, tmp_path):
    fleet, standby = waiting
    one, two, _ = fleet.hosts
    (fleet.root / "h1.power.broken").touch()
    address = fleet.ask("GET", "/v1/status/leader")
    leader = next(server for server in fleet.servers if server.raft == address)
    one.kill_agent()
    one.kill_driver()
    leader.send(signal.SIGSTOP)  # its connections stay open, and nothing answers
    fleet.servers = [server for server in fleet.servers if server is not leader]
    try:
        until(lambda: fence(fleet).get("Error"), "an attempt has failed")
        assert "status exited with 1: login with *** failed" in fence(fleet)["Error"]
        assert [row["Kind"] for row in fleet.ask("GET", "/v1/operations")["Operations"]] == ["fence"]
        assert fleet.shown()["WriteClaims"]

        (fleet.root / "h1.power.broken").unlink()
        until(lambda: fence(fleet).get("State") == "off", two.text)
        assert (fleet.root / "h1.power.asked").read_text().split()[-3:] == ["status", "off", "status"]
        assert (standby.wait(100), (tmp_path / "read by h2").read_text()) == (0, "precious")
    finally:
        leader.kill()
    assert [row["NodeName"] for row in fleet.ask("GET", "/v1/fences")] == ["h1"]
    assert "its status was off" in fence(fleet)["Proof"]
    assert fence(fleet)["Proof"] in json.dumps(fleet.ask("GET", "/v1/volume/csi/db1/history"))
    audit = "".join(file.read_text() for file in tmp_path.glob("*.audit"))
    assert [word in audit for word in ("fenceBegun", "fenceConfirmed", "its status was off", SECRET)] == [1, 1, 1, 0]
    types = []
    with urllib.request.urlopen(f"{fleet.servers[0].url}/v1/event/stream?topic=Fence&index=1", timeout=30) as stream:
        while "FenceConfirmed" not in types:
            types += [event["Type"] for event in json.loads(stream.readline()).get("Events", ())]
    assert (types[:2], types[-2:]) == (["FenceBegun", "FenceFailed"], ["FenceBegun", "FenceConfirmed"])
    assert not [host.name for host in fleet.hosts if SECRET in host.text()]
    assert not [server.name for server in fleet.servers if SECRET in server.output()]
