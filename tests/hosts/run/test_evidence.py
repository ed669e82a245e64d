"""A move and the health report believe only evidence that a service works."""

import re
import signal
import subprocess
import sys

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.hosts.run.runs import pair, service  # noqa: F401  # fixtures

pytestmark = needs_root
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


def test_a_move_only_warns_of_a_service_that_is_still_starting(pair, service, tmp_path):
    a, b = pair
    service.start(a)
    service.reaches("a:holding", "a starts")
    service.start(b, f"--health-cmd=test -e {tmp_path}/unlocked", "--health-start-period=10m")
    service.reaches("a:holding b:waiting", "a starts")
    moved = service.volstore("volume", "move", "--wait=15s", service.volume, "b")
    assert moved.returncode == 0, moved.stderr
    assert "Warning: node b has the volume, but" in moved.stderr


def health(service):
    return service.volstore("operator", "health").stdout


def test_an_ordinary_move_raises_no_problem(pair, service, tmp_path):
    """The command stops only when the test lets it, so the test sees the whole time in which it keeps the volume."""
    script = f"trap 'until [ -e {tmp_path}/go ]; do sleep 0.05; done; exit' TERM; while :; do sleep 0.05; done"
    service.start(pair[0], command=["sh", "-c", script])
    until(lambda: "running" in service.errors(), service.errors)
    service.start(pair[1])
    service.reaches("a:holding b:waiting")
    try:
        assert service.volstore("volume", "move", "--detach", service.volume, "b").returncode == 0
        volumes = f"/v1/node/{pair[0].id}/volumes"
        until(lambda: "in use by volstore run" in str(service.fleet.ask("GET", volumes)), service.errors)
        details = service.fleet.ask("GET", "/v1/operator/health")["Details"]
        assert [one for one in details if one["Kind"] != "server"] == []  # Other tests may slow the server's disk.
    finally:
        (tmp_path / "go").touch()
    service.reaches("b:holding a:waiting", "b starts")


def test_health_names_a_service_at_its_second_failed_check(pair, service, tmp_path):
    """A check fails only when the test hands it a file, and otherwise hangs until the test lets it pass."""
    (well := tmp_path / "well").touch()
    (fail := tmp_path / "fail").touch()
    check = f"until test -e {well}; do rm {fail} 2>/dev/null && exit 1; sleep 0.05; done"
    service.start(pair[0], f"--health-cmd={check}", "--health-interval=0.1s", "--health-timeout=2m")
    until(lambda: "check passes" in service.errors(), service.errors)
    well.unlink()
    until(lambda: "(1 of 3)" in service.errors(), service.errors)
    assert "its health check" not in health(service)
    fail.touch()
    until(lambda: "its health check exited with 1 (2 of 3)" in health(service), lambda: health(service), 25)
    well.touch()
    until(lambda: "No problems" in health(service), lambda: health(service))


def test_a_service_starts_again_where_its_volume_is_mounted_although_the_plugin_is_dead(pair, service):
    a, b = pair
    first = service.start(a, command=["sh", "-c", "trap 'exit 9' USR1; echo on >&2; while :; do sleep 0.05; done"])
    until(lambda: "\non" in service.errors(), service.errors)
    if "gets no cgroup" in service.errors():
        pytest.skip("there is no cgroup v2 to write to")
    service.start(b)
    service.reaches("a:holding b:waiting")
    a.kill_driver()
    try:
        until(lambda: "is unhealthy on node a" in health(service), lambda: health(service))
        first.send_signal(signal.SIGUSR1)
        assert first.wait(60) == 9
        service.start(a)
        service.reaches("a:holding b:waiting", "a starts")
    finally:
        a.start_driver()
    assert service.volstore("volume", "move", service.volume, "b").returncode == 0
    service.reaches("b:holding a:waiting", "a starts", "a stops", "b starts")


def test_a_check_that_has_passed_only_once_does_not_end_the_count_of_failures(pair, service, tmp_path):
    """Each turn outlasts WELL_SECONDS, which is shortened here, but the service hangs right after its start."""
    hurried = (
        "import sys; from volstore.hosts.run import turn; turn.WELL_SECONDS = 0.5; from volstore.cli import main; "
    )
    prefix = [sys.executable, "-c", f"{hurried}main(sys.argv[4:])"]
    check = f"--health-cmd=[ -e {tmp_path}/mended ] || rm {tmp_path}/fresh || sleep 60"
    times = ("--health-interval=0.1s", "--health-retries=2", "--health-timeout=2s")
    service.start(pair[0], check, *times, f"--on-start=touch {tmp_path}/fresh", prefix=prefix)
    # The count is 3 for only about five seconds, and on a busy machine one reading of health may take longer.
    until(lambda: re.search("has failed [3-9] times in a row", health(service)), service.errors, 180)
    (tmp_path / "mended").touch()
    until(lambda: "No problems" in health(service), lambda: health(service))
