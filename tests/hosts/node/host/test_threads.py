"""A volume stays on its host while any thread of a program can write to it."""

import os
import signal

import pytest

from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import PLUGIN, needs_root, remove_tree, until
from tests.hosts.node.reconcile.helpers import done, mounted, release, running, told
from tests.linux import threaded
from volstore.linux import syscalls

pytestmark = needs_root


@pytest.mark.parametrize("way", threaded.WAYS)
@pytest.mark.parametrize("by_force", [True, False], ids=["force", "umount -l"])
def test_an_unmount_waits_for_a_writer_in_any_thread(world, way, by_force):
    world.volume()
    path = mounted(world)
    with running(*threaded.writer(way, path / "data")) as pid:
        if not by_force:
            os.kill(world.agent_pid, signal.SIGSTOP)  # It would mount the path again at once.
            syscalls.unmount(str(path), detach=True)
            remove_tree(path)  # This ends the mount's copies in all namespaces.
            path.mkdir()
            os.kill(world.agent_pid, signal.SIGCONT)
        release(world, force=by_force)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert world.state("a1") != "gone"
        assert f"[{pid}]" in world.error()
    release(world, force=not by_force)  # Other work ends the pause before the next try.
    until(lambda: world.state("a1") == "gone", world.error)


def test_no_other_host_mounts_while_a_thread_can_write_and_a_fence_kills_that_thread(tmp_path):
    with fleet_of(tmp_path) as fleet:
        one, two = fleet.host("h1"), fleet.host("h2")
        one.start()
        two.start()
        fleet.volume()
        until(lambda: fleet.ask("GET", f"/v1/plugin/csi/{PLUGIN}")["NodesHealthy"] == 2, two.text)
        (file := one.mount() / "data").touch()
        with running(*threaded.writer("first thread ended", file)) as pid:
            assert any(f"[{pid}] would go on" in str(line) for line in told(one, Do="unmount", What="db1", Force=True))
            *_, last = told(two, Do="mount", Volume="db1", Wait=1)
            assert "Failed" in last

            one.kill_agent()
            before = len(one.text())
            fleet.ask("PUT", f"/v1/node/{one.id}/fence", {"Force": True})
            one.start_agent()
            until(lambda: f"processes={pid}" in one.text()[before:], one.text)
            until(lambda: not one.holds(), one.text)
        done(two, Do="mount", Volume="db1")
