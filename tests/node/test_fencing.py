"""Automatic failover with real processes: three servers, three node agents, and a fence program that is a script."""

from __future__ import annotations

import json
import signal

import pytest

from tests.csi.driver import SECRET
from tests.csi.fleet import fleet_of
from tests.csi.world import needs_root, until
from volstore.node.host.host import read_boot_id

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
def fleet(tmp_path):
    """h1 has the automatic volume db1, and h2 waits for it."""
    with fleet_of(tmp_path, 3, TIMES, attaches=True) as made:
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
        standby = {"VolumeID": "db1", "BootID": read_boot_id(), "RunID": "r"}
        until(lambda: made.ask("PUT", f"/v1/node/{two.id}/standby", standby) or made.ask("GET", "/v1/standbys"), "")
        until(lambda: results(made, one) == ["on", "on"], "both other hosts have checked its device")
        yield made


def results(fleet, host):
    return [check["Result"] for check in fleet.ask("GET", f"/v1/node/{host.id}/fence-device")["Checks"]]


def fence(fleet):
    return next(iter(fleet.ask("GET", "/v1/fences") or ()), {})


def test_a_host_that_dies_with_the_leader_is_fenced_once_its_device_works(fleet):
    one, two, _ = fleet.hosts
    (fleet.root / "h1.power.broken").touch()
    address = fleet.ask("GET", "/v1/status/leader")
    leader = next(server for server in fleet.servers if server.raft == address)
    one.kill_agent()
    one.kill_driver()
    leader.send(signal.SIGSTOP)  # its connections stay open, and nothing answers
    fleet.servers.remove(leader)
    try:
        until(lambda: fence(fleet).get("Error"), "an attempt has failed")
        assert "off exited with 1: login with *** failed" in fence(fleet)["Error"]
        assert [row["Kind"] for row in fleet.ask("GET", "/v1/operations")["Operations"]] == ["fence"]
        assert fleet.shown()["WriteClaims"]

        (fleet.root / "h1.power.broken").unlink()
        until(lambda: fence(fleet).get("State") == "off", two.text)
        assert (fleet.root / "h1.power.asked").read_text().split()[-2:] == ["off", "status"]
        assert (two.mount() / "data").read_text() == "precious"
    finally:
        leader.kill()
    assert [row["NodeName"] for row in fleet.ask("GET", "/v1/fences")] == ["h1"]
    assert "its status was off" in fence(fleet)["Proof"]
    assert "confirmed that the host is off" in json.dumps(fleet.ask("GET", "/v1/volume/csi/db1/history"))
    assert not [host.name for host in fleet.hosts if SECRET in host.text()]
    assert not [server.name for server in fleet.servers if SECRET in server.output()]
