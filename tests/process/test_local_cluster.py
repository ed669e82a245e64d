"""`make cluster` runs three nodes that serve, and Ctrl-C stops them all."""

import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from itertools import takewhile
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root
from tests.process.agents import free_ports

SCRIPT = Path(__file__).parents[2] / "deploy" / "local" / "cluster.py"
_MOUNT = """
volstore volume register - <<'END'
id = "db1"
name = "db1"
type = "csi"
external_id = "db1"
plugin_id = "dir"
capability {
  access_mode = "single-node-writer"
  attachment_mode = "file-system"
}
END
volstore mount db1 db
"""


def first_of_free_ports() -> int:
    """The first of as many ports in a row as the cluster spans, so that no other test gets one of them."""
    while True:
        ports = free_ports(22)
        if ports[-1] == ports[0] + 21:
            return ports[0]


def taken(first: int) -> list[int]:
    found = []
    for port in (first + step for step in (0, 1, 10, 11, 20, 21)):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            found.append(port)
    return found


@pytest.mark.usefixtures("clean_surroundings")
def test_three_nodes_take_the_printed_commands_until_an_interrupt(tmp_path: Path) -> None:
    port = first_of_free_ports()
    folder = tmp_path / "c"
    command = [sys.executable, str(SCRIPT), f"--dir={folder}", f"--port={port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
        try:
            assert running.stdout is not None
            said = takewhile(lambda line: not line.startswith("In a browser"), running.stdout)
            pasted = "".join(line for line in said if line.startswith("  "))
            shown = subprocess.run(["sh", "-ec", pasted], capture_output=True, text=True, check=True).stdout
            assert ("registered" in shown, shown.count(" alive ")) == (True, 3), shown
            second = subprocess.run(command, capture_output=True, text=True, check=False)
            assert (second.returncode, "--port" in second.stderr) == (1, True)
            running.send_signal(signal.SIGINT)
            assert running.wait(60) == 0
        finally:
            running.terminate()  # it stops the nodes first
    assert taken(port) == []
    for name in ("s1", "s2", "s3"):
        assert "agent_stopping" in (folder / f"{name}.log").read_text()


@pytest.mark.usefixtures("clean_surroundings")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_second_signal_leaves_no_server_behind(tmp_path, number):
    port = first_of_free_ports()
    command = [sys.executable, str(SCRIPT), f"--dir={tmp_path}/c", f"--port={port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
        try:
            assert any(line.startswith("In a browser") for line in running.stdout)
            running.send_signal(number)
            while (tmp_path / "c/s1.pid").exists() and running.poll() is None:
                time.sleep(0.01)
        finally:
            running.send_signal(number)
        running.wait(60)
    assert taken(port) == []


@needs_root
@pytest.mark.usefixtures("clean_surroundings")
def test_the_secured_rehearsal_has_a_node_and_leaves_nothing_running_or_mounted() -> None:
    port = first_of_free_ports()
    with tempfile.TemporaryDirectory() as short:  # for the paths of sockets
        command = [sys.executable, str(SCRIPT), f"--dir={short}/c", f"--port={port}", "--secure"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
            try:
                said = "".join(takewhile(lambda line: not line.startswith("In a browser"), running.stdout))
                pasted = said.partition("in a second terminal:\n")[2] + _MOUNT
                Path(short, "c/h1/volumes/db1").mkdir()
                shown = subprocess.run(["sh", "-ec", pasted], capture_output=True, text=True, cwd=short)
                assert (shown.returncode, shown.stdout.count(" alive "), " h1 " in shown.stdout) == (0, 3, True), shown
                assert f"{short}/db" in Path("/proc/self/mounts").read_text()
                running.send_signal(signal.SIGINT)
                assert running.wait(120) == 0
            finally:
                running.terminate()
        assert short not in Path("/proc/self/mounts").read_text()
    assert taken(port) == []


def test_a_folder_that_is_not_its_own_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "precious").write_text("data")
    refused = subprocess.run(
        [sys.executable, str(SCRIPT), "--dir", str(tmp_path), "--fresh"], capture_output=True, text=True, check=False
    )
    assert refused.returncode == 2
    assert "left alone" in refused.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["precious"]


_CONTEXTS = f"""
ip link set lo up && mount -t tmpfs none /run || exit
run() {{
    {sys.executable} {SCRIPT} > log 2>&1 &
    until grep -qs /ui/ log || ! kill -0 $!; do sleep 0.05; done
    cat "$XDG_CONFIG_HOME/volstore/contexts.json" > "$1"
    kill $!; wait $!; rm log
}}
run lent.json
test ! -e "$XDG_CONFIG_HOME/volstore" || exit
{sys.executable} -m volstore context set own --address=http://127.0.0.1:1
{sys.executable} -m volstore context use own
run own.json
cmp own.json "$XDG_CONFIG_HOME/volstore/contexts.json"
"""


@needs_root
@pytest.mark.usefixtures("clean_surroundings")
def test_the_cluster_has_a_context_while_it_runs_unless_the_user_has_one(tmp_path: Path) -> None:
    apart = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
    subprocess.run([*apart, "bash", "-c", _CONTEXTS], check=True, timeout=300)
    lent, own = (json.loads((tmp_path / f"{name}.json").read_text()) for name in ("lent", "own"))
    assert lent["contexts"][lent["current"]]["address"].split(",") == [f"http://127.0.0.1:46{n}6" for n in (4, 5, 6)]
    assert (own["current"], list(own["contexts"])) == ("own", ["own"])
