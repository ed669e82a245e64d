"""`volstore plugin dir` follows the CSI specification."""

import asyncio
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.plugins.dir.helpers import BLOCK, MOUNT, WRITER
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir.plugin import TOPOLOGY_KEY, DirPlugin
from volstore.linux import syscalls
from volstore.linux.devices.loop_files import devices_of
from volstore.linux.mounts import mountinfo

MIB = 1 << 20


def with_flags(*flags):
    return {**MOUNT, "mount": {"mount_flags": list(flags)}}


class Calls:
    """The plugin's calls, with the fields of a whole request for the volume "v" unless others are given."""

    def __init__(self, world):
        self.root = world.driver_settings.volumes
        self.target = world.user / "target"
        self._answers = DirPlugin(self.root, "h1").answers()
        self._whole = {
            "name": "v",
            "volume_id": "v",
            "volume_capability": MOUNT,
            "volume_capabilities": [MOUNT],
            "staging_target_path": str(world.user / "staging"),
            "target_path": str(self.target),
        }

    async def __call__(self, call, **fields):
        return await self._answers[call]({k: v for k, v in (self._whole | fields).items() if v is not None})

    async def refused(self, call, **fields):
        with pytest.raises(Refusal) as refusal:
            await self(call, **fields)
        return refusal.value.code

    async def create(self, name="v", capability=MOUNT, **fields):
        return (await self("CreateVolume", name=name, volume_capabilities=[capability], **fields))["volume"]

    def options(self):
        return mountinfo.read().at(str(self.target))[-1].options


@pytest.fixture
def csi(world):
    return Calls(world)


REQUIRED = {
    "CreateVolume": ("name", "volume_capabilities"),
    "DeleteVolume": ("volume_id",),
    "ValidateVolumeCapabilities": ("volume_id", "volume_capabilities"),
    "NodeStageVolume": ("volume_id", "staging_target_path", "volume_capability"),
    "NodeUnstageVolume": ("volume_id", "staging_target_path"),
    "NodePublishVolume": ("volume_id", "target_path", "volume_capability"),
    "NodeUnpublishVolume": ("volume_id", "target_path"),
}


@pytest.mark.parametrize("call", REQUIRED)
async def test_a_missing_field_is_invalid_even_if_the_volume_is_missing_too(csi, call):
    assert {await csi.refused(call, **{field: None}) for field in REQUIRED[call]} == {"INVALID_ARGUMENT"}


@pytest.mark.parametrize("call", ["ValidateVolumeCapabilities", "NodeStageVolume", "NodePublishVolume"])
async def test_a_missing_volume_is_not_found(csi, call):
    assert await csi.refused(call) == "NOT_FOUND"


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"volume_capabilities": [MOUNT, BLOCK]}, "INVALID_ARGUMENT"),
        ({"volume_capabilities": [{"mount": {}}]}, "INVALID_ARGUMENT"),
        ({"volume_capabilities": [{"access_mode": WRITER}]}, "INVALID_ARGUMENT"),
        ({"name": "a\x01"}, "INVALID_ARGUMENT"),
        ({"name": "a" * 129}, "INVALID_ARGUMENT"),
        ({"mutable_parameters": {"a": "b"}}, "INVALID_ARGUMENT"),
        ({"capacity_range": {"required_bytes": -1}}, "INVALID_ARGUMENT"),
        ({"capacity_range": {"required_bytes": 2, "limit_bytes": 1}}, "OUT_OF_RANGE"),
        ({"capacity_range": {"limit_bytes": 511}, "volume_capabilities": [BLOCK]}, "OUT_OF_RANGE"),
        ({"capacity_range": {"required_bytes": 2**63 - 1}, "volume_capabilities": [BLOCK]}, "OUT_OF_RANGE"),
        ({"accessibility_requirements": {"requisite": [{"segments": {TOPOLOGY_KEY: "h2"}}]}}, "RESOURCE_EXHAUSTED"),
    ],
)
async def test_a_volume_that_cannot_be_as_asked_is_not_made(csi, fields, code):
    assert await csi.refused("CreateVolume", **fields) == code
    assert list(csi.root.iterdir()) == []


@pytest.mark.parametrize("name", ["v", "a" * 128, "../déjà vu", "v.img", "日本"])
@pytest.mark.parametrize(("capability", "other"), [(MOUNT, BLOCK), (BLOCK, MOUNT)])
async def test_any_name_gives_one_volume_with_a_short_id_that_can_be_deleted(csi, name, capability, other):
    made = await csi.create(name, capability)
    assert len(made["volume_id"]) <= 128
    assert await csi.create(name, capability) == made
    assert await csi.refused("CreateVolume", name=name, volume_capabilities=[other]) == "ALREADY_EXISTS"
    assert await csi("ListVolumes") == {"entries": [{"volume": made}]}
    for _ in range(2):
        await csi("DeleteVolume", volume_id=made["volume_id"])
    assert list(csi.root.iterdir()) == []


async def test_a_block_device_with_its_suffix_after_a_name_of_full_length_is_a_volume(csi, world):
    image = world.block("a" * 128)
    assert (await csi.create("a" * 128, BLOCK))["volume_id"] == image.name
    await csi("DeleteVolume", volume_id=image.name)
    assert not image.exists()


async def test_a_block_device_has_whole_sectors_and_serves_any_range_that_holds_its_size(csi):
    made = await csi.create("v", BLOCK, capacity_range={"required_bytes": MIB - 1})
    assert made["capacity_bytes"] == MIB
    assert await csi.create("v", BLOCK, capacity_range={"required_bytes": 1, "limit_bytes": 2 * MIB}) == made
    for wanted in ({"required_bytes": MIB + 1}, {"limit_bytes": MIB - 1}):
        assert await csi.refused("CreateVolume", volume_capabilities=[BLOCK], capacity_range=wanted) == "ALREADY_EXISTS"


async def test_only_capabilities_that_can_be_delivered_are_confirmed(csi):
    await csi.create()
    asked = {"volume_capabilities": [MOUNT, with_flags("noexec")], "parameters": {"a": "b"}}
    assert await csi("ValidateVolumeCapabilities", **asked) == {"confirmed": asked}
    answer = await csi("ValidateVolumeCapabilities", volume_capabilities=[MOUNT, BLOCK])
    assert answer == {"message": "v is a file system"}
    assert await csi.refused("NodePublishVolume", volume_capability=BLOCK) == "INVALID_ARGUMENT"
    assert await csi.refused("NodePublishVolume", staging_target_path=None) == "FAILED_PRECONDITION"
    assert await csi.refused("NodePublishVolume", target_path="relative") == "INVALID_ARGUMENT"


async def test_a_list_goes_on_in_pages_while_volumes_come_and_go(csi):
    for name in "abcd":
        await csi.create(name)
    first = await csi("ListVolumes", max_entries=2)
    await csi("DeleteVolume", volume_id="b")
    second = await csi("ListVolumes", max_entries=2, starting_token=first["next_token"])
    assert [one["volume"]["volume_id"] for one in first["entries"] + second["entries"]] == list("abcd")
    assert "next_token" not in second
    assert await csi.refused("ListVolumes", starting_token="unknown") == "ABORTED"
    assert await csi.refused("ListVolumes", max_entries=-1) == "INVALID_ARGUMENT"


@needs_root
async def test_flags_that_mean_nothing_to_a_bind_mount_are_ignored_with_a_warning_that_hides_them(csi, caplog):
    capability = with_flags("noexec", "discard,pass=word")
    await csi.create(capability=capability)
    assert "confirmed" in await csi("ValidateVolumeCapabilities", volume_capabilities=[capability])
    await csi("NodeStageVolume", volume_capability=capability)
    await csi("NodePublishVolume", volume_capability=capability)
    assert "noexec" in csi.options()
    assert [message.split(" means")[0] for message in caplog.messages] == [
        "Warning: mount flag 2 of v",
        "Warning: mount flag 3 of v",
    ]
    await csi("NodeUnpublishVolume")


@needs_root
async def test_mount_flags_hold_also_in_the_namespaces_that_the_mount_reaches(csi, world):
    await csi.create()
    syscalls.bind(str(world.user), str(world.user))
    syscalls.make_shared(str(world.user))
    command = ["unshare", "-m", "--propagation", "slave", "sh", "-c", "echo; read _; cat /proc/self/mountinfo"]
    other = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        await other.stdout.readline()
        for _ in range(2):
            await csi("NodePublishVolume", volume_capability=with_flags("ro,noexec", "noatime", "rw"))
    finally:
        seen, _ = await other.communicate(b"\n")
    (there,) = mountinfo.parse(seen).at(str(csi.target))
    assert csi.options() == there.options >= {"ro", "noexec", "noatime"}
    assert await csi.refused("NodePublishVolume", readonly=True) == "ALREADY_EXISTS"
    await csi("NodeUnpublishVolume")
    await csi("DeleteVolume")


@needs_root
async def test_a_mode_for_readers_mounts_read_only(csi):
    await csi.create()
    await csi("NodePublishVolume", volume_capability={**MOUNT, "access_mode": {"mode": "SINGLE_NODE_READER_ONLY"}})
    assert "ro" in csi.options()


@needs_root
async def test_a_published_volume_is_neither_deleted_nor_taken_for_another(csi):
    for name in ("v", "v2"):
        await csi.create(name)
    await csi("NodePublishVolume")
    (csi.target / "data").write_text("precious")
    assert await csi.refused("NodePublishVolume", volume_id="v2") == "ALREADY_EXISTS"
    assert await csi.refused("DeleteVolume") == "FAILED_PRECONDITION"
    await csi("DeleteVolume", volume_id="v2")
    assert (csi.target / "data").read_text() == "precious"
    await csi("NodeUnpublishVolume")
    await csi("DeleteVolume")
    assert (csi.target.exists(), list(csi.root.iterdir())) == (False, [])


@needs_root
async def test_a_staged_block_device_is_not_deleted_and_its_reader_cannot_write(csi):
    await csi.create("v", BLOCK)
    disk = {"volume_id": "v.img", "volume_capability": BLOCK}
    assert await csi.refused("NodePublishVolume", **disk) == "FAILED_PRECONDITION"
    await asyncio.gather(csi("NodeStageVolume", **disk), csi("NodeStageVolume", **disk))
    assert len(devices_of(csi.root / "v.img")) == 1
    assert await csi.refused("DeleteVolume", **disk) == "FAILED_PRECONDITION"
    await csi("NodePublishVolume", readonly=True, **disk)
    with pytest.raises(OSError, match=r"not permitted|Read-only"):
        overwrite(csi.target)
    await csi("NodeUnpublishVolume", **disk)
    await csi("NodeUnstageVolume", **disk)
    assert devices_of(csi.root / "v.img") == []


def overwrite(device: Path):
    with device.open("r+b", buffering=0) as file:
        file.write(b"x")
        os.fsync(file.fileno())


# Capacity, copies and usage.


FROM_SNAPSHOT, FROM_VOLUME = {"snapshot": {"snapshot_id": "s"}}, {"volume": {"volume_id": "v"}}


async def test_a_directory_keeps_its_capacity_and_never_shrinks(csi):
    made = await csi.create(capacity_range={"required_bytes": MIB})
    assert made["capacity_bytes"] == MIB
    assert await csi.refused("CreateVolume", capacity_range={"required_bytes": 2 * MIB}) == "ALREADY_EXISTS"
    for least in (3 * MIB, MIB):
        grown = await csi("ControllerExpandVolume", capacity_range={"required_bytes": least})
        assert grown == {"capacity_bytes": 3 * MIB, "node_expansion_required": False}
    assert await csi.refused("ControllerExpandVolume", capacity_range={"limit_bytes": MIB}) == "OUT_OF_RANGE"
    await csi("DeleteVolume")
    assert list(csi.root.iterdir()) == []


async def test_a_snapshot_outlives_its_volume_and_copies_hold_what_their_source_held(csi):
    await csi.create(capacity_range={"required_bytes": MIB})
    (csi.root / "v" / "file").write_text("old")
    (csi.root / "v" / "link").symlink_to("/nowhere")
    taken = await csi("CreateSnapshot", name="s", source_volume_id="v")
    (csi.root / "v" / "file").write_text("new")
    assert await csi("CreateSnapshot", name="s", source_volume_id="v") == taken
    assert await csi.refused("CreateSnapshot", name="s", source_volume_id="w") == "ALREADY_EXISTS"
    clone = await csi.create("clone", volume_content_source=FROM_VOLUME)
    await csi("DeleteVolume")
    assert await csi.create("clone", volume_content_source=FROM_VOLUME) == clone
    assert await csi.refused("CreateVolume", name="clone", volume_content_source=FROM_SNAPSHOT) == "ALREADY_EXISTS"
    assert await csi.refused("CreateVolume", name="late", volume_content_source=FROM_VOLUME) == "NOT_FOUND"
    restoring = {"name": "restored", "volume_content_source": FROM_SNAPSHOT}
    assert await csi.refused("CreateVolume", **restoring, volume_capabilities=[BLOCK]) == "INVALID_ARGUMENT"
    assert await csi.refused("CreateVolume", **restoring, capacity_range={"limit_bytes": 1}) == "OUT_OF_RANGE"
    assert (await csi.create(**restoring))["capacity_bytes"] == MIB
    assert [(csi.root / name / "file").read_text() for name in ("restored", "clone")] == ["old", "new"]
    assert (csi.root / "restored" / "link").readlink() == Path("/nowhere")
    assert await csi("ListSnapshots", source_volume_id="v") == {"entries": [taken]}
    for name in ("restored", "clone"):
        await csi("DeleteVolume", volume_id=name)
        await csi("DeleteSnapshot", snapshot_id="s")
    assert list(csi.root.iterdir()) == []


async def test_half_a_copy_is_no_volume_and_its_source_stays_meanwhile(csi, monkeypatch):
    await csi.create()
    (csi.root / "v" / "file").write_text("whole")
    copying = asyncio.Event()

    async def half(source, target, room):
        target.mkdir()
        (target / "file").write_text("ha")
        copying.set()
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr("volstore.hosts.plugins.dir.copying.copy", half)
        clone = asyncio.create_task(csi.create("clone", volume_content_source=FROM_VOLUME))
        await copying.wait()
    assert await csi.refused("DeleteVolume") == await csi.refused("CreateVolume", name="clone") == "ABORTED"
    assert len((await csi("ListVolumes"))["entries"]) == 1
    shutil.copytree(csi.root / ".partial-clone", csi.root / "left")  # what kill -9 would leave
    clone.cancel()
    await asyncio.gather(clone, return_exceptions=True)
    (csi.root / "left").rename(csi.root / ".partial-clone")
    await csi.create("clone", volume_content_source=FROM_VOLUME)
    assert (csi.root / "clone" / "file").read_text() == "whole"
    assert not list(csi.root.glob(".[pd]*"))


@needs_root
async def test_a_mounted_block_device_is_copied_with_what_was_written_and_grows(csi):
    await csi.create("v", BLOCK, capacity_range={"required_bytes": MIB})
    disk = {"volume_id": "v.img", "volume_capability": BLOCK, "volume_path": str(csi.target)}
    await csi("NodeStageVolume", **disk)
    await csi("NodePublishVolume", **disk)
    with csi.target.open("r+b", buffering=0) as device:
        device.write(b"unsynced")
        await csi.create("clone", BLOCK, volume_content_source={"volume": {"volume_id": "v.img"}})
        assert (csi.root / "clone.img").read_bytes() == b"unsynced".ljust(MIB, b"\0")
        larger = {"capacity_range": {"required_bytes": 2 * MIB}}
        assert await csi.refused("NodeExpandVolume", **disk, **larger) == "OUT_OF_RANGE"
        assert (await csi("ControllerExpandVolume", **disk, **larger))["node_expansion_required"]
        await csi("NodeExpandVolume", **disk, **larger)
        assert device.seek(0, os.SEEK_END) == 2 * MIB
    await csi("NodeUnpublishVolume", **disk)
    await csi("NodeUnstageVolume", **disk)


@needs_root
async def test_a_directory_says_what_it_uses_and_is_abnormal_beyond_its_capacity(csi, monkeypatch):
    # After a slow walk, the plugin would answer with earlier figures or none.
    monkeypatch.setattr("volstore.hosts.plugins.dir.usage.QUICK_SECONDS", 600)
    monkeypatch.setattr("volstore.hosts.plugins.dir.plugin.STATS_SECONDS", 600)
    await csi.create(capacity_range={"required_bytes": MIB})
    assert await csi.refused("NodeGetVolumeStats", volume_path=str(csi.target)) == "NOT_FOUND"
    await csi("NodePublishVolume")
    for size, abnormal in ((MIB // 2, False), (2 * MIB, True)):
        (csi.target / "file").write_bytes(os.urandom(size))
        stats = await csi("NodeGetVolumeStats", volume_path=str(csi.target))
        space, inodes = stats["usage"]
        assert (space["total"], inodes["used"]) == (MIB, 2)
        assert size <= space["used"] < size * 1.1
        assert stats["volume_condition"].get("abnormal", False) == abnormal
    await csi("NodeUnpublishVolume")
