"""A disk leaves a host only when the kernel lets the agent open it alone."""

import contextlib
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.world import PLUGIN, World, attachment, claim, loops_below, needs_root, until
from tests.hosts.node.host.helpers import disk, mount, release
from tests.hosts.node.reconcile.helpers import running
from volstore.hosts.node.host import disks
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.hosts.node.reconcile.record_store import RecordStore
from volstore.linux import syscalls
from volstore.linux.devices import block_devices
from volstore.linux.mounts.mountinfo import MountTable

pytestmark = needs_root


def held(world: World, words: str) -> None:
    until(lambda: (found := world.report()) and (words in world.error() or not found.attachments), world.error)
    assert words in world.error()
    assert all(one.staged or one.targets for one in world.report().attachments)


@contextlib.contextmanager
def unseen(path: Path) -> Iterator[None]:
    """A descriptor that no process has: it waits in a socket."""
    one, other = socket.socketpair()
    with one, other:
        with path.open() as file:
            socket.send_fds(one, [b"x"], [file.fileno()])
        yield


def keep_unseen(path: Path) -> contextlib.AbstractContextManager[None]:
    """The file system, through a mount that no table has."""
    stack = contextlib.ExitStack()
    with running("unshare", "-m", "sh", "-c", "echo; exec cat") as pid:
        stack.enter_context(unseen(Path(f"/proc/{pid}/root{path}")))
    return stack


@pytest.mark.parametrize(("kind", "stages"), [("ext4", True), ("ext4", False), ("xfs", True), ("btrfs", True)])
def test_a_disk_stays_for_a_holder_that_no_search_finds(world: World, kind: str, stages: bool) -> None:
    world.driver_settings.stages = stages
    name = disk(world, kind)
    with keep_unseen(mount(world, name) / "data"):
        release(world, name)
        held(world, "the kernel still has /dev/loop")
        world.kill_agent()
        world.want(attachment(external_id=name, state="leaving"))
        world.start_agent()
        held(world, "the kernel still has /dev/loop")
    release(world, name)
    world.gone()


def test_force_without_the_plugin_leaves_a_held_disk_here(world: World) -> None:
    name = disk(world)
    with keep_unseen(mount(world, name) / "data"):
        world.kill_driver()
        release(world, name, force=True)
        held(world, "the kernel still has /dev/loop")
    world.want(attachment(external_id=name, state="leaving"))
    until(lambda: (found := world.report()) and not found.attachments, world.error)


def test_force_past_a_failing_plugin_leaves_a_held_disk_here(world: World) -> None:
    name = disk(world)
    with keep_unseen(mount(world, name) / "data"):
        world.kill_driver()
        world.start_driver(Fault(call="NodeUnstageVolume", kind="fails", times=1000))
        until(lambda: len(world.calls("GetPluginInfo")) > 1, "the plugin is back")
        release(world, name, force=True)
        until(lambda: world.calls("NodeUnstageVolume") and not world.mounts(world.staging(name)), world.error)
        held(world, "the kernel still has /dev/loop")
    world.want(attachment(external_id=name, state="leaving"))
    until(lambda: (found := world.report()) and not any(one.staged for one in found.attachments), world.error)


@pytest.mark.parametrize("where", ["staging", "target"])
def test_a_reader_in_a_copy_of_the_drivers_mounts_is_named(world: World, where: str) -> None:
    name = disk(world)
    mount(world, name)
    path = world.staging(name) if where == "staging" else world.target(volume=name)
    with running("unshare", "-m", "sh", "-ec", f"exec 3< {path}/data; echo; exec cat") as pid:
        release(world, name)
        held(world, f"[{pid}]")
        assert world.calls("NodeUnstageVolume") == []
    release(world, name, force=True)
    world.gone()


def test_a_container_with_a_bind_of_an_earlier_path_is_named(world: World) -> None:
    name = disk(world)
    (inside := world.root / "inside").mkdir()
    first, second = claim("a0", path=str(world.user / "ro"), mode="read"), claim(path=str(world.user / "db"))
    world.start_driver()
    world.start_agent()
    world.want(attachment(first, external_id=name))
    world.published("a0")
    with running("unshare", "-m", "sh", "-ec", f"mount --bind {first.path} {inside}; echo; exec cat") as pid:
        world.want(attachment(claim("a0", path=first.path, mode="read", released=True), second, external_id=name))
        world.published()
        until(lambda: world.state("a0") == "gone", world.error)
        release(world, name)
        held(world, f"also mounted at {inside}, for cat[{pid}]")
    release(world, name, force=True)
    world.gone()


def test_a_view_of_the_staging_path_that_outlasts_it_holds_the_disk(world: World) -> None:
    """As under /host in a recursive bind of the root. It stays if the directory does, which the driver has used."""
    name = disk(world)
    world.staging(name).mkdir(parents=True)
    (world.staging(name) / "note").touch()
    mount(world, name)
    (view := world.root / f"host{world.staging(name)}").mkdir(parents=True)
    syscalls.bind(str(world.staging(name)), str(view))
    syscalls.make_private(str(view))
    release(world, name)
    held(world, f"a mount at {view} of this host")


def test_a_held_disk_can_be_mounted_here_again(world: World) -> None:
    name = disk(world)
    with keep_unseen(mount(world, name) / "data"):
        release(world, name)
        held(world, "the kernel still has /dev/loop")
        world.want(attachment(claim("a2"), external_id=name))
        world.published("a2")
        assert (world.target("a2", name) / "data").read_text() == "precious"


def test_a_disk_that_is_mounted_regardless_of_the_volume_does_not_hold_it(world: World) -> None:
    image = world.block(size=4 << 20)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, world.volume(world.root.name)], check=True)
    mount(world, world.root.name)
    release(world, world.root.name)
    until(lambda: (found := world.report()) and not found.attachments, world.error)


def test_a_block_volume_stays_while_a_file_system_on_it_lives(world: World) -> None:
    name = world.block(world.root.name, 4 << 20).name
    block = {"external_id": name, "attachment_mode": "block-device", "access_mode": "multi-node-multi-writer"}
    (inside := world.root / "inside").mkdir()
    world.start_driver()
    world.start_agent()
    world.want(attachment(claim(), **block))
    world.published()
    (device,) = loops_below(world.root)
    subprocess.run(["sh", "-ec", f"mkfs.ext4 -q {device}; mount {device} {inside}"], check=True)
    world.want(attachment(claim(released=True), state="leaving", **block))
    held(world, f"the kernel still has {device} in use, for a mount at {inside}")
    subprocess.run(["umount", inside], check=True)
    inside.rmdir()  # This ends the mount's copies in the namespaces of other tests.
    world.want(attachment(state="leaving", **block))
    world.gone()


async def test_another_disk_with_the_same_number_holds_nothing(world: World) -> None:
    name = disk(world)
    mount(world, name)
    record = RecordStore(world.agent_settings.state).load()[VolumeKey(PLUGIN, name)]
    (present,) = record.disks
    assert "still has" in await disks.why_held(MountTable([]), world.paths, record, present)
    assert await disks.why_held(MountTable([]), world.paths, record, replace(present, life="0")) == ""


def test_a_device_that_was_given_to_another_disk_has_another_life(world: World) -> None:
    device = subprocess.check_output(["losetup", "--find", "--show", world.block()], text=True).strip()
    number = Path(device).stat().st_rdev
    name = f"{os.major(number)}:{os.minor(number)}"
    first = block_devices.life(name)
    assert first
    assert block_devices.life(name) == first
    subprocess.run(["losetup", "--detach", device], check=True)
    until(lambda: block_devices.life(name) != first, "it is detached")
    assert block_devices.life("4095:1048575") == ""
