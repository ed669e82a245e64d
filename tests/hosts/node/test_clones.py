"""A host and its clone with real node agents. Each machine has its own mounts and boots, and both have one address."""

import shutil
import signal
import subprocess

import pytest

from tests.hosts.csi.machine import Machine
from tests.hosts.csi.world import needs_root, until

pytestmark = needs_root


@pytest.fixture
def twins(fleet):
    """The host has db1 mounted. The clone has a copy of its state, and is still off."""
    host, clone = Machine(fleet, "h1"), Machine(fleet, "clone")
    fleet.hosts += [host, clone]
    host.boot()
    host.ready()
    fleet.volume()
    host.mount()
    shutil.copytree(host.root / "state", clone.root / "state")
    (clone.root / "state/place.json").unlink()  # Both machines see the same folders, so the clone needs its own base.
    clone.name = host.name
    clone.driver_settings.node_id = host.driver_settings.node_id
    return host, clone


def problems(fleet):
    return [one["Text"] for one in fleet.ask("GET", "/v1/operator/health")["Details"] if one["Kind"] == "node-cloned"]


def test_a_clone_mounts_nothing_and_its_stop_leaves_the_host_alone(fleet, twins):
    host, clone = twins
    calls = {name: len(fleet.calls(name)) for name in ("NodeStageVolume", "NodeUnpublishVolume", "NodeUnstageVolume")}
    clone.boot()
    until(lambda: "boot_refused" in clone.text(), clone.text)
    assert problems(fleet)
    code, _, err = clone.run("mount", "--wait", "0s", "db1", str(clone.user / "db1"))
    assert (code, "If this machine is a clone" in err) == (1, True), err

    clone.agent.terminate()
    assert clone.agent.wait(60) == 0
    assert (problems(fleet), host.has("db1"), clone.has("db1")) == ([], True, False)
    assert {name: len(fleet.calls(name)) for name in calls} == calls
    assert "stop_announced" not in clone.text()
    host.unmount()


@pytest.mark.parametrize("is_restarted", [False, True], ids=["paused", "killed"])
def test_a_host_that_returns_after_its_clone_was_admitted_gives_up_its_volume(fleet, twins, is_restarted):
    host, clone = twins
    inside = ["nsenter", f"--mount=/proc/{host.agent.pid}/ns/mnt", f"--wdns={host.user / 'db1'}"]
    with subprocess.Popen([*inside, "sh", "-c", "echo; exec sleep 300"], stdout=subprocess.PIPE) as user:
        try:
            user.stdout.readline()
            host.kill_agent() if is_restarted else host.agent.send_signal(signal.SIGSTOP)
            clone.boot()
            until(lambda: "step=bind" in clone.text(), clone.text)
            # Both machines share /proc, so the host takes the clone's mounts for copies of its own. It unmounts the
            # user's path there too, and would wait for ever if the clone mounted that path again.
            clone.agent.send_signal(signal.SIGSTOP)
            host.start_agent() if is_restarted else host.agent.send_signal(signal.SIGCONT)
            assert user.wait(60) == -signal.SIGKILL
        finally:
            user.kill()
    until(lambda: not host.has("db1"), host.text)
    clone.agent.send_signal(signal.SIGCONT)
    assert (len(problems(fleet)), clone.has("db1")) == (1, True)
