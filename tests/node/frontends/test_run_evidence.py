"""A move and the health report believe only evidence that a service works."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.csi.world import needs_root, until
from tests.node.frontends.test_run import pair, service  # noqa: F401  # fixtures

pytestmark = [needs_root, pytest.mark.slow]
# ruff: noqa: F811


@pytest.mark.parametrize(
    "broken", [{"options": ["--on-start=exit 4"]}, {"options": [], "command": ["false"]}], ids=["hook", "command"]
)
def test_a_move_fails_if_the_service_does_not_start(pair, service, broken):
    a, b = pair
    service.start(a)
    service.reaches("a:holding", "a starts")
    service.start(b, *broken["options"], command=broken.get("command"))
    service.reaches("a:holding b:waiting", "a starts")
    moved = service.volstore("volume", "move", service.volume, "b")
    assert (moved.returncode, moved.stdout) == (1, ""), moved.stderr
    until(lambda: service.log() == ["a starts", "a stops", "a starts"], service.errors)


def test_a_move_waits_for_the_health_check_and_says_what_it_prints(pair, service, tmp_path):
    a, b = pair
    (well := tmp_path / "well").touch()
    service.on_both(a, b, f"--health-cmd=test -e {well} || ! echo recovering")
    until(lambda: "check passes" in service.errors(), service.errors)
    well.unlink()
    address = f"--address={service.fleet.servers[0].url}"
    command = [sys.executable, "-m", "volstore", "volume", "move", "--wait=60s", address, service.volume, "b"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as move:
        try:
            waits = next(line for line in move.stderr if "recovering" in line)
            assert "node b has the volume, but its health check hasn't passed yet: it exited with 1" in waits
            assert move.poll() is None
        finally:
            well.touch()
        assert move.wait(60) == 0
