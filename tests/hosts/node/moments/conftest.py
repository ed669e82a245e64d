"""Real processes in cgroups of the test's own, and a freezer that is tidied whatever the test does."""

import os
import subprocess
import uuid

import pytest

from tests.hosts.csi import world
from volstore.hosts.node.moments.pause import Pauses
from volstore.linux.process import cgroups


def until(condition):
    world.until(condition, lambda: "the processes or their cgroups haven't got there")


class Service:
    """A cgroup, in which `start` runs programs."""

    def __init__(self, cgroup):
        self.cgroup, self.processes = cgroup, []

    def start(self, *command, below=""):
        (cgroup := self.cgroup / below).mkdir(exist_ok=True)
        words = ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', cgroup, *command]
        self.processes.append(process := subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        until(lambda: process.pid in cgroups.members(cgroup))
        return process

    def is_paused(self):
        events = [file.read_text() for file in self.cgroup.rglob("cgroup.events")]
        return any("populated 1\nfrozen 1" in text for text in events)


@pytest.fixture
def service():
    if os.geteuid() or (root := cgroups.directory_of("/")) is None:
        pytest.skip("there is no cgroup v2 that this user may change")
    (cgroup := root / f"volstore-test-{uuid.uuid4().hex[:8]}").mkdir()
    yield (made := Service(cgroup))
    cgroups.kill(cgroup)
    for process in made.processes:
        process.communicate()
    until(lambda: not cgroups.is_populated(cgroup))
    cgroups.remove_cgroup(cgroup)


@pytest.fixture
def node_id():
    return uuid.uuid4().hex


@pytest.fixture
def pauses(node_id, tmp_path):
    yield (made := Pauses(node_id, tmp_path / "pauses"))
    made.tidy()
