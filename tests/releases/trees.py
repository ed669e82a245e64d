"""Trees of volstore, this one or a release from git's history, and their programs as processes."""

import http.client
import json
import os
import re
import subprocess
import sys
import tarfile
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path

from tests.process.agents import START_LIMIT, free_ports

FOLDER = Path(__file__).parent
HERE = FOLDER.parents[1]
RECORDS = FOLDER / "recorded"
RELEASES = sorted(one.name for one in RECORDS.glob("*"))
"""Their commits."""


def unpack(archive, folder):
    with tarfile.open(fileobj=BytesIO(archive)) as tar:
        tar.extractall(folder, filter="tar")
    return folder


def check_out(commit, folder, *paths):
    """Raises CalledProcessError where git's history lacks the commit."""
    command = ["git", "-C", HERE, "archive", commit, *paths]
    return unpack(subprocess.run(command, capture_output=True, check=True).stdout, folder)


def environment(tree):
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("VOLSTORE_", "NOMAD_"))}
    return {**clean, "PYTHONPATH": str(tree)}


def python(tree, folder, *arguments, timeout=START_LIMIT, **variables):
    """The output of a program that must succeed."""
    command, variables = [sys.executable, *arguments], environment(tree) | variables
    ended = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, timeout=timeout)
    assert ended.returncode == 0, f"{arguments}: {ended.stdout[-2000:]}{ended.stderr[-1000:]}"
    return ended.stdout


def volstore(tree, folder, *arguments, **variables):
    return python(tree, folder, "-m", "volstore", *arguments, **variables)


def inside(tree, folder, *arguments, **options):
    return python(tree, folder, FOLDER / "inside.py", *arguments, **options)


@dataclass
class Server:
    folder: Path
    port: int
    process: subprocess.Popen

    def ask(self, method, path, body=None, token=""):
        """The status, and the answer as JSON or else as bytes."""
        sent = body if body is None or isinstance(body, bytes) else json.dumps(body)
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=START_LIMIT)) as connection:
            connection.request(method, path, sent, {"X-Nomad-Token": token} if token else {})
            answer = connection.getresponse()
            content = answer.read()
        is_json = content and answer.headers.get_content_type() == "application/json"
        return answer.status, json.loads(content) if is_json else content

    def is_ready(self):
        with suppress(ConnectionError):
            return self.ask("GET", "/v1/agent/health/ready")[0] == 200
        return False

    def wait_until(self, condition):
        limit = time.monotonic() + START_LIMIT
        while not condition():
            assert self.process.poll() is None, (self.folder / "server.log").read_text()[-3000:]
            assert time.monotonic() < limit, (self.folder / "server.log").read_text()[-3000:]
            time.sleep(0.05)

    def applied(self):
        """For each command that it has applied: tag, time, hash, outcome, and the state's digest afterwards."""
        return [json.loads(line) for line in re.findall(r".*\n", (self.folder / "applied").read_text())]


@contextmanager
def server(tree, folder, *flags, program="serve"):
    """A ready server with its data in `folder`/data. It is killed at the end."""
    folder.mkdir(exist_ok=True)
    (folder / "applied").write_text("")
    port, raft_port = free_ports(2)
    command = [sys.executable, FOLDER / "inside.py", program, "applied", "agent", "--data-dir", "data", *flags]
    command += ["--http-addr", f"127.0.0.1:{port}", "--raft-addr", f"127.0.0.1:{raft_port}"]
    with (folder / "server.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, env=environment(tree), stdout=log, stderr=log)
    try:
        running = Server(folder, port, process)
        running.wait_until(running.is_ready)
        yield running
    finally:
        process.kill()
        process.wait()
