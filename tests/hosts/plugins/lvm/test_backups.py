"""The private snapshot of a backup shows in no list, and no crash leaves it behind."""

import itertools

import pytest

from tests.hosts.plugins.lvm.host import Host
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, file_systems
from volstore.hosts.plugins.lvm.group import POOL


@pytest.fixture
async def host(model, tmp_path):
    yield (made := Host(model, tmp_path))
    made.server.close()


@pytest.fixture
def mounts(monkeypatch):
    async def mount(device, content, point, capability, lock):
        made.append((content, capability.read_only))

    made = []
    monkeypatch.setattr(file_systems, "mount", mount)
    monkeypatch.setattr(devices, "mounts_of", lambda device: [])
    return made


async def test_a_crash_after_any_command_leaves_nothing_once_the_node_agent_asks(host, model, mounts, tmp_path):
    await host.start(shared=False)
    request = {"volume_id": (volume := await host.create()), "target_path": str(tmp_path / "point")}
    for commands in itertools.count(1):
        model.dies_after = commands
        try:
            await host.calls["MountBackupSnapshot"](request)
        except Refusal:
            model.dies_after = None
            await host.calls["RemoveBackupSnapshots"]({})
            assert model.volumes.keys() == {POOL, volume}
        else:
            break
    model.dies_after = None
    await host.calls["MountBackupSnapshot"](request)
    assert (commands > 2, len(model.volumes), mounts) == (True, 3, [("ext4", True)] * 2)
    assert not (await host.calls["ListSnapshots"]({})).get("entries")
    assert len((await host.calls["ListVolumes"]({}))["entries"]) == 1


async def test_a_nearly_full_pool_gets_no_snapshot(host, model, mounts, tmp_path):
    await host.start(shared=False)
    request = {"volume_id": await host.create(), "target_path": str(tmp_path / "point")}
    model.volumes[POOL].percent = 96
    with pytest.raises(Refusal, match="nearly full"):
        await host.calls["MountBackupSnapshot"](request)
    assert (len(model.volumes), mounts) == (2, [])


async def test_a_shared_group_has_no_such_snapshots(host):
    await host.start(shared=True)
    assert "MountBackupSnapshot" not in host.calls
