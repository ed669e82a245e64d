"""Starts `volstore run` as a real process, on a pair of real node agents."""

import contextlib
import subprocess
import sys

import pytest

from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import until

SERVICE = """
trap 'echo "$0 reloads" >> $1' HUP
trap 'sleep 0.3; echo "$0 stops" >> $1; exit 3' TERM
cd /; setsid sleep 600 &
echo $! > $1.child; echo "$0 starts with $(cat $VOLSTORE_PATH/data)" >> $1
while :; do sleep 0.05; done
"""
"""It has no file open on its volume, stops slowly, and leaves a process behind."""


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with fleet_of(tmp_path_factory.mktemp("run"), flags=("--heartbeat-grace", "30s"), attaches=True) as fleet:
        hosts = fleet.host("a"), fleet.host("b")
        for host in hosts:
            host.start()
        yield [host.ready() for host in hosts]


class Service:
    """The runs on one test's volume."""

    def __init__(self, fleet, volume, folder):
        self.fleet, self.volume, self.folder = fleet, volume, folder
        self.runs = []

    def start(self, host, *options, path=None, command=None, prefix=(), **more):
        command = command or ["sh", "-c", SERVICE, host.name, str(self.folder / "log")]
        arguments = ["run", f"--socket={host.socket}", *options, self.volume, path or str(host.user / self.volume)]
        with (self.folder / "stderr").open("a") as errors:
            run = [*prefix, sys.executable, "-m", "volstore", *arguments, "--", *command]
            self.runs.append(subprocess.Popen(run, stderr=errors, **more))
        return self.runs[-1]

    def _lines(self, name):
        return (self.folder / name).read_text().splitlines() if (self.folder / name).exists() else []

    def log(self):
        return [line.removesuffix(" with precious") for line in self._lines("log")]

    def errors(self):
        return "\n".join(self._lines("stderr"))

    def child(self):
        return int(self._lines("log.child")[0])

    def queue(self):
        rows = self.fleet.ask("GET", "/v1/standbys", volume_id=self.volume) or []
        return " ".join(f"{row['NodeName']}:{row['State']}" for row in rows)

    def reaches(self, queue, *log):
        until(
            lambda: (self.queue(), self.log()) == (queue, list(log)),
            lambda: f"{self.queue()} {self.log()} {self.errors()}",
        )

    def on_both(self, a, b, *options, **more):
        first = self.start(a, *options, **more)
        self.reaches("a:holding", "a starts")
        second = self.start(b, *options, **more)
        self.reaches("a:holding b:waiting", "a starts")
        return first, second

    def volstore(self, *arguments):
        command = [sys.executable, "-m", "volstore", *arguments, f"--address={self.fleet.servers[0].url}"]
        return subprocess.run(command, capture_output=True, text=True, timeout=100)


@pytest.fixture
def service(pair, tmp_path, request):
    fleet = pair[0].fleet
    made = Service(fleet, f"v{len(list(fleet.driver_settings.volumes.iterdir()))}", tmp_path)
    fleet.volume(made.volume)
    yield made
    for run in reversed(made.runs):
        run.terminate()
    try:
        for run in made.runs:
            run.wait(60)
    finally:
        for run in made.runs:
            run.kill()
    until(lambda: not any(host.holds(made.volume) for host in pair) and not made.queue(), "nothing is left")


@contextlib.contextmanager
def resumed_without_servers(run, service):
    """Pause a run for longer than it tolerates. It can't learn whether its host was fenced until the block ends."""
    service.fleet.servers[0].kill()
    try:
        subprocess.run(["sh", "-c", f"kill -STOP {run.pid}; sleep 5.5; kill -CONT {run.pid}"], check=True)
        yield
    finally:
        service.fleet.serve()
