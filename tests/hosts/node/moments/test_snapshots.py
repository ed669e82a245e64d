"""A snapshot counts only while it is mounted, never fills its pool, and is removed after each use and each start."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.plugins.dir.small import sh
from tests.waiting import eventually
from volstore.hosts.csi.calls import CallFailed
from volstore.hosts.node.moments import snapshots
from volstore.hosts.node.moments.snapshots import NoSnapshot, Snapshots
from volstore.hosts.node.reconcile.paths import VolumeKey

pytestmark = needs_root
KEY = VolumeKey("lvm", "disk")


class Plugin:
    """Stands for the node's plugins, and for the only one among them. Its snapshot is a tmpfs."""

    id, why_not = "lvm", ""
    fingerprint = SimpleNamespace(properties=SimpleNamespace(reports_storage=True))

    def __init__(self):
        self.point, self.mounts, self.used, self.removals, self.refusals = "", True, 0, 0, 0

    def all(self):
        return [self]

    def get(self, _):
        return self

    def unmount(self):
        if self.point:
            sh("umount", self.point)
        self.point = ""

    async def call(self, _, name, request):
        if name == "MountBackupSnapshot" and self.mounts:
            self.point = request["target_path"]
            sh("mount", "--mkdir", "-t", "tmpfs", "tmpfs", self.point)
        if name == "RemoveBackupSnapshots":
            if self.refusals:
                self.refusals -= 1
                raise CallFailed(name, "INTERNAL", "it is busy")
            self.unmount()
            self.removals += 1
        return {"limits": [{"kind": "space", "used": self.used, "available": 100 - self.used}]}


@pytest.fixture
async def served(tmp_path, monkeypatch):
    plugin = Plugin()
    monkeypatch.setattr(snapshots, "_call", plugin.call)
    monkeypatch.setattr(snapshots, "LOOK_SECONDS", 0.01)
    running = asyncio.create_task((made := Snapshots(plugin, str(tmp_path))).run())
    await eventually(lambda: plugin.removals == 1)
    yield made, plugin
    running.cancel()
    plugin.unmount()


async def test_a_snapshot_is_removed_after_its_use_even_if_the_first_tries_fail(served):
    made, plugin = served
    plugin.refusals = 2
    assert await made.read(KEY, lambda point: asyncio.sleep(0.05, Path(point).is_mount()))
    await eventually(lambda: plugin.removals == 2)
    assert plugin.point == ""


@pytest.mark.parametrize("fault", ["can't see it", "unmounted", "nearly full"])
async def test_a_snapshot_is_given_up(served, fault):
    made, plugin = served
    plugin.mounts = fault != "can't see it"

    async def read(_):
        if fault == "unmounted":
            return plugin.unmount()
        plugin.used = 95
        return await asyncio.sleep(60)

    with pytest.raises(NoSnapshot, match=fault):
        await made.read(KEY, read)
    await eventually(lambda: plugin.removals == 2)
