"""The directory plugin on a folder that several hosts have. tests/machines runs it on NFS."""

import asyncio
import os
import re
import shutil
import socket
import stat
import subprocess
import threading
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.plugins.dir.helpers import BLOCK, MOUNT
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir import copying, files, identity, local_folder, nfs, plugin, shared_folder
from volstore.hosts.plugins.dir.plugin import FOLDER_KEY, DirPlugin
from volstore.hosts.plugins.dir.shared_folder import SharedFolder, give_id

CREATE = {"name": "v", "volume_capabilities": [MOUNT]}
CLONE = {"name": "clone", "volume_capabilities": [MOUNT], "volume_content_source": {"volume": {"volume_id": "v"}}}


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "shared").mkdir()
    return tmp_path / "shared"


def host(folder, name="h1", id=""):
    return DirPlugin(folder, name, shared=SharedFolder(folder, id=id)).answers()


async def refusal_of(call, request):
    with pytest.raises(Refusal) as caught:
        await call(request)
    return caught.value


async def test_an_empty_mount_point_is_not_taken_for_the_folder(folder):
    folder_id = give_id(folder)
    assert give_id(folder) == folder_id
    calls = host(folder, id=folder_id)
    made = (await calls["CreateVolume"](CREATE))["volume"]
    assert made["accessible_topology"] == [{"segments": {FOLDER_KEY: folder_id}}]

    away = folder.rename(folder.with_name("away"))
    folder.mkdir()
    assert (await refusal_of(calls["Probe"], {})).code == "UNAVAILABLE"
    for name in ("CreateVolume", "DeleteVolume", "ListVolumes", "DeleteSnapshot", "NodeStageVolume"):
        refusal = await refusal_of(calls[name], CREATE | {"volume_id": "v", "snapshot_id": "s"})
        assert (refusal.code, "isn't mounted" in refusal.text) == ("UNAVAILABLE", True)
    assert list(folder.iterdir()) == []
    assert await calls["NodeUnstageVolume"]({"volume_id": "v", "staging_target_path": "/nowhere"}) == {}

    give_id(folder)
    assert f"and not {folder_id}" in (await refusal_of(calls["Probe"], {})).text
    shutil.rmtree(folder)
    away.rename(folder)
    assert await calls["Probe"]({}) == {"ready": {"value": True}}


async def test_without_an_id_the_fstab_tells_that_the_folder_is_not_mounted(folder, tmp_path, monkeypatch):
    (tmp_path / "fstab").write_text(f"# nas:/old {tmp_path} nfs\n\nnas:/export {folder}/ nfs _netdev 0 0\n")
    monkeypatch.setattr(shared_folder, "_FSTAB", tmp_path / "fstab")
    refusal = await refusal_of(host(folder / "volumes")["CreateVolume"], CREATE)
    assert refusal.text == f"nothing is mounted at {folder}, which /etc/fstab lists"
    assert list(folder.iterdir()) == []


def test_a_local_folder_is_not_made_in_the_mount_point_of_its_disk(folder, tmp_path, monkeypatch):
    (tmp_path / "fstab").write_text(f"/dev/sdb1 {folder} ext4 nofail 0 0\n")
    monkeypatch.setattr(shared_folder, "_FSTAB", tmp_path / "fstab")
    for path in (folder, folder / "volumes"):
        with pytest.raises(OSError, match=f"nothing is mounted at {folder}"):
            local_folder.prepare(path)
    assert list(folder.iterdir()) == []

    (folder / "volumes/db1").mkdir(parents=True)
    local_folder.prepare(folder / "volumes")  # Volumes that are there are served, whatever /etc/fstab says.


@needs_root
def test_a_local_folder_waits_for_a_disk_that_fstab_does_not_list(folder, tmp_path):
    local_folder.prepare(folder, tmp_path)
    subprocess.run(["mount", "-t", "tmpfs", "disk", folder], check=True)
    try:
        local_folder.prepare(folder, tmp_path)
    finally:
        subprocess.run(["umount", folder], check=True)
    (folder / identity.FILE).touch()  # as when the volumes have moved to the disk after the setup
    with pytest.raises(OSError, match=f"nothing is mounted at {folder}, where") as refused:
        local_folder.prepare(folder, tmp_path)
    Path(re.search(r"or delete (\S+)", str(refused.value))[1]).unlink()
    local_folder.prepare(folder, tmp_path)


@needs_root
@pytest.mark.parametrize("shared", [True, False])
async def test_without_an_id_a_folder_that_was_unmounted_stays_away(world, shared):
    point = world.user / "point"
    point.mkdir()
    await files.run("mount", "-t", "tmpfs", "tmpfs", point)
    calls = DirPlugin(point, "h1", shared=shared).answers()
    try:
        await calls["CreateVolume"](CREATE)
    finally:
        await files.run("umount", point)
    for name in ("Probe", "CreateVolume", "DeleteVolume"):
        assert "was unmounted" in (await refusal_of(calls[name], CREATE | {"volume_id": "v"})).text
    assert list(point.iterdir()) == []


@needs_root
async def test_a_file_system_without_a_limit_for_inodes_does_not_look_full(world):
    point = world.user / "point"
    point.mkdir()
    await files.run("mount", "-t", "tmpfs", "-o", "nr_inodes=0", "tmpfs", point)
    try:
        calls = host(point)
        await calls["CreateVolume"](CREATE)
        stats = await calls["NodeGetVolumeStats"]({"volume_id": "v", "volume_path": str(point)})
    finally:
        await files.run("umount", point)
    assert [usage["unit"] for usage in stats["usage"]] == ["BYTES"]


async def test_storage_that_hangs_costs_one_thread_and_no_answer(folder, monkeypatch):
    back, asked = threading.Event(), []
    monkeypatch.setattr(os, "statvfs", lambda path: (asked.append(path), back.wait(60)))
    monkeypatch.setattr(plugin, "PROBE_SECONDS", 0.01)
    calls = host(folder)
    try:
        while not asked:
            await refusal_of(calls["Probe"], {})
        assert [(await refusal_of(calls["Probe"], {})).code for _ in range(3)] == ["DEADLINE_EXCEEDED"] * 3
        assert len(asked) == 1
    finally:
        back.set()


class Stalled:
    """Makes the next copy stop after its files are there, as on a host that is paused."""

    def __init__(self, monkeypatch):
        self.reached, self.goes_on, real = asyncio.Event(), threading.Event(), copying._run_cp
        loop = asyncio.get_running_loop()

        def run(*arguments):
            is_whole = real(*arguments)
            if not self.reached.is_set():
                loop.call_soon_threadsafe(self.reached.set)
                assert self.goes_on.wait(60)
            return is_whole

        monkeypatch.setattr(copying, "_run_cp", run)


@pytest.mark.parametrize("capability", [MOUNT, BLOCK])
async def test_a_host_that_wakes_up_does_not_replace_the_copy_that_another_has_finished(
    folder, monkeypatch, capability
):
    first, second = host(folder), host(folder, "h2")
    kind = {"volume_capabilities": [capability]}
    source = (await first["CreateVolume"](CREATE | kind))["volume"]["volume_id"]
    request = CLONE | kind | {"volume_content_source": {"volume": {"volume_id": source}}}
    stalled = Stalled(monkeypatch)
    late = asyncio.create_task(first["CreateVolume"](request))
    await stalled.reached.wait()
    made = await second["CreateVolume"](request)
    clone = folder / made["volume"]["volume_id"]
    inode = clone.stat().st_ino
    stalled.goes_on.set()
    with pytest.raises(OSError, match="No such file"):
        await late
    assert await first["CreateVolume"](request) == made
    assert clone.stat().st_ino == inode
    assert not list(folder.glob(".[pd]*"))


async def test_a_copy_whose_source_another_host_has_deleted_is_absent(folder, monkeypatch):
    first, second = host(folder), host(folder, "h2")
    await first["CreateVolume"](CREATE)
    stalled = Stalled(monkeypatch)
    late = asyncio.create_task(first["CreateSnapshot"]({"name": "s", "source_volume_id": "v"}))
    await stalled.reached.wait()
    await second["DeleteVolume"]({"volume_id": "v"})
    stalled.goes_on.set()
    with pytest.raises(FileNotFoundError):
        await late
    assert list(folder.iterdir()) == []


async def test_a_volume_and_a_snapshot_of_one_name_are_two_things(folder):
    calls = host(folder)
    await calls["CreateVolume"](CREATE)
    (folder / "v/file").write_text("kept")
    await calls["CreateSnapshot"]({"name": "v", "source_volume_id": "v"})
    await calls["DeleteSnapshot"]({"snapshot_id": "v"})
    await calls["CreateSnapshot"]({"name": "v", "source_volume_id": "v"})
    await calls["DeleteVolume"]({"volume_id": "v"})
    await calls["CreateVolume"](CREATE | {"volume_content_source": {"snapshot": {"snapshot_id": "v"}}})
    assert (folder / "v/file").read_text() == "kept"


@pytest.mark.parametrize(("mode", "then"), [(0o711, 0o700), (0o755, 0o700), (0o1777, 0o1777)])
def test_the_folder_is_closed_to_others_unless_it_is_everybodys(folder, caplog, mode, then):
    folder.chmod(mode)
    files.close_to_others(folder)
    assert (stat.S_IMODE(folder.stat().st_mode), bool(caplog.messages)) == (then, mode == then)


def test_a_local_folder_keeps_the_name_that_its_volumes_have(tmp_path, monkeypatch):
    identity.give(tmp_path / "new", "h1-1234")
    identity.give(tmp_path / "new", "h2-5678")
    (tmp_path / "old/db1").mkdir(parents=True)
    identity.give(tmp_path / "old", "h1-1234")
    for name in ("before", "renamed"):
        monkeypatch.setattr(socket, "gethostname", lambda name=name: name)
        assert [identity.node_id(tmp_path / folder) for folder in ("new", "old")] == ["h1-1234", "before"]


@pytest.mark.parametrize(
    ("given", "plain"),
    [("nas:/export/", "nas:/export"), ("10.0.0.9://a b", "10.0.0.9:/a b"), ("[fd00::9]:/", "[fd00::9]:/")],
)
def test_an_export_has_one_spelling(given, plain):
    assert nfs.parse_export(given) == plain


@pytest.mark.parametrize("given", ["", "nas", "/export", "nas:export", "nfs://nas/x", "-o:/x", "fd00::9:/x", "a:/\n"])
def test_what_is_no_export_is_refused(given):
    with pytest.raises(ValueError, match="no NFS export"):
        nfs.parse_export(given)


async def test_a_local_folder_that_is_served_as_shared_gets_a_warning(folder, caplog):
    await host(folder)["Probe"]({})
    assert "was a local folder" not in caplog.text
    identity.node_id(folder)
    await host(folder)["Probe"]({})
    assert "was a local folder" in caplog.text
