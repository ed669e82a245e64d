"""The plugin does with a DRBD device only what the node agent's note allows."""

import asyncio
import os
import shutil
import subprocess
import threading
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.hosts.plugins.lvm.host import mounted
from tests.hosts.plugins.replicated.model import MIB, VOLUME
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, file_systems
from volstore.hosts.plugins.replicated import node
from volstore.protocol.replica_notes import BLANK, CLOSED, SERVING


@pytest.fixture
def call(host, tmp_path, monkeypatch):
    monkeypatch.setattr(node, "_LOOK_SECONDS", 0.001)
    host.ran.clear()
    paths = {field: str(tmp_path / field) for field in ("staging_target_path", "target_path", "volume_path")}
    return lambda name, **more: host.calls[name]({"volume_id": VOLUME, "volume_capability": mounted(), **paths, **more})


@pytest.fixture
def published(host, tmp_path, monkeypatch):
    host.note()
    mount = SimpleNamespace(point=str(tmp_path / "volume_path"), fs_type="ext4")
    monkeypatch.setattr(devices, "mounts_of", lambda device: [mount])


@pytest.mark.parametrize(("size", "growing"), [(8 * MIB, []), (12 * MIB, ["resize2fs"])])
async def test_a_stage_waits_through_the_format_and_needs_no_local_disk(host, call, monkeypatch, size, growing):
    monkeypatch.setattr(file_systems, "size_on", lambda device, content: 8 * MIB)
    monkeypatch.setattr(devices, "size_of", lambda device: size)
    host.is_away = True
    staging = asyncio.create_task(call("NodeStageVolume"))
    host.note(BLANK)
    await call("FormatDisk")
    assert not staging.done()
    host.note()
    await staging
    assert host.ran == ["mkfs.ext4", "e2fsck", "mount", *growing]


@pytest.mark.parametrize(("content", "size"), [("ext4", 12 * MIB), ("xfs", 304 * MIB)])
def test_the_size_of_a_file_system_comes_from_its_superblock(tmp_path, content, size):
    if (program := shutil.which(f"mkfs.{content}", path="/usr/sbin:/sbin")) is None:
        pytest.skip(f"mkfs.{content} isn't installed")
    (file := tmp_path / "disk").touch()
    os.truncate(file, size)
    subprocess.run([program, "-q", file], check=True)
    os.truncate(file, 2 * size)
    assert file_systems.size_on(file, content) == size


@pytest.mark.parametrize("name", ["NodeStageVolume", "NodePublishVolume"])
@pytest.mark.parametrize(
    ("note", "said"),
    [({"state": CLOSED, "why": "behind"}, "behind"), ({"state": BLANK}, "formatted"), ({"frozen": True}, "frozen")],
)
async def test_a_disk_that_is_not_served_gets_no_user(host, call, monkeypatch, name, note, said):
    monkeypatch.setattr(node, "WAIT_SECONDS", 0)
    host.note(**note)
    with pytest.raises(Refusal, match=f"UNAVAILABLE.*{said}"):
        await call(name)
    assert host.ran == []


@pytest.mark.parametrize("state", [CLOSED, SERVING])
async def test_only_a_blank_disk_is_formatted(host, call, state):
    host.note(state)
    with pytest.raises(Refusal, match="no blank disk"):
        await call("FormatDisk")
    assert host.ran == []


async def test_a_block_volume_is_not_mounted_as_a_file_system(host, call):
    host.note(content="block")
    with pytest.raises(Refusal, match="is a block volume"):
        await call("NodeStageVolume")


async def test_a_volume_leaves_without_a_note(call, tmp_path):
    (tmp_path / "target_path").mkdir()
    assert await call("NodeUnpublishVolume") == await call("NodeUnstageVolume") == {}
    assert not (tmp_path / "target_path").exists()


async def test_an_expansion_waits_for_drbd(host, call, published, monkeypatch):
    sizes = [MIB, MIB]
    monkeypatch.setattr(devices, "size_of", lambda device: sizes.pop() if sizes else 8 * MIB)
    assert await call("NodeExpandVolume", capacity_range={"required_bytes": 8 * MIB}) == {"capacity_bytes": 8 * MIB}
    assert host.ran == ["resize2fs"]


async def test_calls_on_a_frozen_volume_share_a_thread_and_block_no_others(call, published, monkeypatch):
    thawed, asked, figures = threading.Event(), [], os.statvfs("/")

    def statvfs(point):
        asked.append(point)
        assert thawed.wait(60)
        return figures

    monkeypatch.setattr(os, "statvfs", statvfs)
    waiting = asyncio.gather(*(call("NodeGetVolumeStats") for _ in range(100)))
    await asyncio.sleep(0)
    await call("NodeUnpublishVolume")
    thawed.set()
    assert (len(await waiting), len(asked)) == (100, 1)


async def test_a_disk_that_is_mounted_elsewhere_is_not_checked_or_mounted_again(host, call, published):
    with pytest.raises(Refusal, match="mounted elsewhere"):
        await call("NodeStageVolume")
    assert host.ran == []


@pytest.mark.parametrize("is_published", [False, True])
async def test_an_unstage_succeeds_only_once_no_mount_is_left(host, call, monkeypatch, tmp_path, is_published):
    host.note()
    staged = [str(tmp_path / "staging_target_path")] * 2
    monkeypatch.setattr(node, "mountinfo", Mock(read=lambda: Mock(at=staged.count)))
    monkeypatch.setattr(node, "syscalls", Mock(unmount=staged.remove))
    monkeypatch.setattr(
        node, "check_unpublished", Mock(side_effect=Refusal("FAILED_PRECONDITION", "in use") if is_published else None)
    )
    with pytest.raises(Refusal, match="in use") if is_published else nullcontext():
        await call("NodeUnstageVolume")
    assert len(staged) == 2 * is_published
