"""`volstore plugin dir` follows the CSI specification."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from tests.csi.world import needs_root
from volstore.csi.dir_plugin import volumes
from volstore.csi.dir_plugin.plugin import TOPOLOGY_KEY, DirPlugin
from volstore.csi.dir_plugin.serving import Refusal
from volstore.linux import mountinfo, syscalls

WRITER = {"mode": "SINGLE_NODE_WRITER"}
MOUNT, BLOCK = {"mount": {}, "access_mode": WRITER}, {"block": {}, "access_mode": WRITER}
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
        ({"volume_capabilities": [with_flags("discard")]}, "INVALID_ARGUMENT"),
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
    for capability, why in ((BLOCK, "v is a file system"), (with_flags("ro,pass=word"), "mount flag 2 is none")):
        answer = await csi("ValidateVolumeCapabilities", volume_capabilities=[MOUNT, capability])
        assert (list(answer), why in answer["message"], "word" in answer["message"]) == (["message"], True, False)
        assert await csi.refused("NodePublishVolume", volume_capability=capability) == "INVALID_ARGUMENT"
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
    assert len(volumes.devices_of(csi.root / "v.img")) == 1
    assert await csi.refused("DeleteVolume", **disk) == "FAILED_PRECONDITION"
    await csi("NodePublishVolume", readonly=True, **disk)
    with pytest.raises(OSError, match=r"not permitted|Read-only"):
        overwrite(csi.target)
    await csi("NodeUnpublishVolume", **disk)
    await csi("NodeUnstageVolume", **disk)
    assert volumes.devices_of(csi.root / "v.img") == []


def overwrite(device: Path):
    with device.open("r+b", buffering=0) as file:
        file.write(b"x")
        os.fsync(file.fileno())
