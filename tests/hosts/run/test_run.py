"""`volstore run` as a real process, with real node agents and a real server."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.hosts.csi.world import PLUGIN, needs_root, until
from tests.hosts.run.runs import pair, service
from volstore.client import Connection, SyncClient
from volstore.hosts.node.holds.hold_users import process

__all__ = ["pair", "service"]

pytestmark = needs_root


def test_the_next_starts_once_the_holder_has_stopped_and_a_restarted_one_goes_last(pair, service):
    a, b = pair
    first, _ = service.on_both(a, b)
    child = service.child()
    first.send_signal(signal.SIGHUP)
    service.reaches("a:holding b:waiting", "a starts", "a reloads")
    first.terminate()
    assert first.wait(60) == 3
    # An ending run waits 20 s for its volume to leave. If a busy machine needs longer, the run must say so.
    is_late = "the node agent sees to that" in service.errors()
    assert (process(child), a.holds(service.volume) and not is_late) == (None, False)
    until(lambda: not a.holds(service.volume), service.errors)
    standby = service.start(a)
    service.reaches("b:holding a:waiting", "a starts", "a reloads", "a stops", "b starts")
    assert service.start(a).wait(60) == 1
    assert f"process {standby.pid} on this host is a volstore run" in service.errors()
    standby.terminate()
    assert standby.wait(60) == 0
    service.reaches("b:holding", "a starts", "a reloads", "a stops", "b starts")


@pytest.mark.parametrize("path", [None, "-"])
def test_a_move_and_a_drain_hand_over_and_nothing_moves_back(pair, service, path):
    a, b = pair
    service.on_both(a, b, path=path)
    moved = service.volstore("volume", "move", service.volume, "b")
    assert (moved.returncode, moved.stdout) == (0, f'Volume "{service.volume}" is on node b\n'), moved.stderr
    service.reaches("b:holding a:waiting", "a starts", "a stops", "b starts")
    shown = service.volstore("volume", "status", service.volume).stdout
    assert [line.split()[:2] for line in shown.split("Standbys\n")[1].splitlines()[1:3]] == [
        ["b", "holding"],
        ["a", "waiting"],
    ]
    assert "it was moved to a standby" in service.volstore("volume", "history", service.volume).stdout
    service.fleet.ask("PUT", f"/v1/node/{b.id}/drain", {"DrainSpec": {"Deadline": 0}})
    service.reaches("a:holding b:waiting", "a starts", "a stops", "b starts", "b stops", "a starts")
    refused = service.volstore("volume", "move", service.volume, "b")
    assert service.volstore("node", "drain", "--off", "b").returncode == 0
    assert (refused.returncode, "its node is drained" in refused.stderr) == (1, True)
    assert service.queue() == "a:holding b:waiting"


def test_the_node_agent_ends_the_command_of_a_killed_run(pair, service):
    first, _ = service.on_both(*pair)
    child = service.child()
    if "gets no cgroup" in service.errors():
        os.kill(child, signal.SIGKILL)
        pytest.skip("there is no cgroup v2 to write to")
    (line,) = [one for one in Path(f"/proc/{child}/cgroup").read_text().splitlines() if one.startswith("0::")]
    first.kill()
    service.reaches("b:holding", "a starts", "b starts")
    assert process(child) is None
    until(lambda: not any(Path(top + line[3:]).exists() for top in ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")), line)


def test_the_command_outlasts_its_node_agent_and_the_server(pair, service):
    a, b = pair
    first, second = service.on_both(a, b)
    server = service.fleet.servers[0]
    server.kill()
    for host in pair:
        host.kill_agent()
        host.start_agent()
    until(lambda: "no server has answered" in service.errors(), service.errors)
    service.fleet.serve()
    a.ready(), b.ready()
    service.reaches("a:holding b:waiting", "a starts")
    b.kill_agent()
    second.kill()
    second.wait()
    b.start_agent()
    service.reaches("a:holding", "a starts")
    assert first.poll() is None
    b.ready()


def test_a_host_that_learns_of_its_fence_kills_the_command_and_stands_by(pair, service):
    a = pair[0]
    first = service.start(a)
    service.reaches("a:holding", "a starts")
    child = service.child()
    service.fleet.ask("PUT", f"/v1/node/{a.id}/fence", {"Force": True})
    until(lambda: process(child) is None and not a.holds(service.volume), service.errors)
    until(lambda: service.volstore("node", "fence", "--off", a.id).returncode == 0, "the fence ends")
    service.reaches("a:holding", "a starts", "a starts")
    assert first.poll() is None


def test_a_command_that_does_not_stop_is_killed_with_its_descendants_also_without_a_cgroup(pair, service):
    hidden = (
        "unshare",
        "--mount",
        "--propagation=slave",
        "sh",
        "-ec",
        'mount -t tmpfs none /sys/fs/cgroup; exec "$@"',
        "-",
    )
    run = service.start(pair[0], "--stop-signal=hup", "--stop-timeout=1s", prefix=hidden, path="-")
    service.reaches("a:holding", "a starts")
    run.terminate()
    assert run.wait(60) == 128 + signal.SIGKILL
    assert (process(service.child()), "gets no cgroup" in service.errors()) == (None, True)


def test_systemd_is_told_at_once_and_the_command_runs_as_its_user(pair, service, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60)
        variables = {**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify")}
        command = ["sh", "-c", 'echo "$(id -un) $(id -G) $USER ${NOTIFY_SOCKET:-none}"; exit 7']
        pair[1].mount(volume=service.volume)
        run = service.start(pair[0], "--user=nobody:12", command=command, env=variables, stdout=subprocess.PIPE)
        assert systemd.recv(999).startswith(b"READY=1\n")
        assert systemd.recv(999).decode() == f"STATUS=standby: {service.volume} is on node b"
        pair[1].unmount(volume=service.volume)
        assert (run.communicate(timeout=60)[0], run.returncode) == (b"nobody 12 nobody none\n", 7)


def test_two_hosts_create_one_volume_from_a_class(pair, service):
    service.volume = "made"
    SyncClient(Connection(service.fleet.servers[0].url)).put("/v1/class/fast", {"Name": "fast", "PluginID": PLUGIN})
    command = ["sh", "-c", 'echo once >> "$VOLSTORE_PATH/file"; wc -l < "$VOLSTORE_PATH/file"']
    runs = [
        service.start(host, "--class=fast", "--size=1MiB", command=command, stdout=subprocess.PIPE) for host in pair
    ]
    assert sorted(run.communicate(timeout=60)[0] for run in runs) == [b"1\n", b"2\n"], service.errors()
    assert service.fleet.shown("made")["Capacity"] == 1 << 20


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        (["nothing", "-", "--", "true"], 1, "volume not found: nothing"),
        (["v", "-", "--", "/no/such"], 127, "there is no program /no/such"),
        (["v", str(Path(__file__).parent), "--", "true"], 1, "run is not empty"),
        (["v", __file__, "--", "true"], 1, "test_run.py is no directory"),
        (["--user=no-such", "v", "-", "--", "true"], 2, "there is no user no-such"),
        (["--user=4294967295:1", "v", "-", "--", "true"], 2, "too large"),
        (["--size=1GiB", "v", "-", "--", "true"], 2, "name the class"),
        (["--stop-signal=LOUD", "v", "-", "--", "true"], 2, "LOUD is no signal's name"),
    ],
)
def test_what_can_never_run_fails_at_once(pair, arguments, code, said):
    command = [sys.executable, "-m", "volstore", "run", f"--socket={pair[0].socket}", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (done.returncode, said in done.stderr) == (code, True), done.stderr


def test_a_host_that_can_not_mount_gives_its_turn_to_the_next(pair, service, tmp_path):
    a, b = pair
    (tmp_path / "point").mkdir()
    b.mount(volume=service.volume)
    failing = service.start(a, path=str(tmp_path / "point"))
    service.reaches("a:waiting")
    service.start(b)
    service.reaches("a:waiting b:waiting")
    (tmp_path / "point" / "file").touch()
    b.unmount(volume=service.volume)
    assert (failing.wait(60), "is not empty" in service.errors()) == (1, True), service.errors()
    service.reaches("b:holding", "b starts")
