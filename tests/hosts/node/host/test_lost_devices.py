"""The path of a block volume never leads to the device that has taken the number of the volume's own device."""

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.world import World, attachment, claim, loops_below, needs_root, until
from tests.hosts.node.reconcile.helpers import running
from volstore.hosts.node.host import lost_devices
from volstore.linux.mounts import mountinfo, namespaces

pytestmark = needs_root


def is_blocked(path: Path) -> bool:
    try:
        os.close(os.open(path, os.O_RDONLY))
    except PermissionError:
        return True
    return False


def give_its_number_away(world: World) -> str:
    """Return the device that has taken the place of the world's only loop device. A loop device is free only for a
    moment, in which another test may take it. That serves as well."""
    (device,) = loops_below(world.root)
    subprocess.run(["losetup", "--detach", device], check=True)
    until(lambda: not loops_below(world.root), "the device is detached")
    subprocess.run(["losetup", device, world.block("theirs")], check=False)
    return device


@pytest.mark.parametrize("case", ["a bind", "a device node", "the node agent is down"])
def test_a_path_stops_working_when_its_device_goes_and_works_after_a_new_mount(world: World, case: str) -> None:
    path, name = world.user / "raw", world.block(world.root.name).name
    block = {"external_id": name, "attachment_mode": "block-device"}
    world.start_driver(*[Fault(call="NodePublishVolume", kind="makes_node")] * (case == "a device node"))
    world.start_agent()
    world.want(attachment(claim(path=str(path)), **block))
    world.published()
    path.write_bytes(b"ours")

    # A service with PrivateTmp has such a copy of the host's mounts.
    with running("unshare", "-m", "--propagation", "slave", "sh", "-c", "echo; exec cat") as service:
        if case == "the node agent is down":
            world.kill_agent()
        device = give_its_number_away(world)
        if case == "the node agent is down":
            world.start_agent()
        until(lambda: "its device is gone" in world.error(), world.error)
        ways = (path, world.target(volume=name), Path(f"/proc/{service}/root{path}"))
        assert [is_blocked(way) for way in (*ways, Path(device))] == [True, True, True, False]

    theirs = [os.open(found, os.O_RDONLY | os.O_EXCL) for found in loops_below(world.root)]
    try:
        world.want(attachment(claim(path=str(path), released=True), state="leaving", **block))
        until(lambda: (found := world.report()) and not found.attachments, world.error)
    finally:
        for descriptor in theirs:
            os.close(descriptor)
    assert len(loops_below(world.root)) == len(theirs)

    world.want(attachment(claim("a2", path=str(path)), **block))
    world.published("a2")
    assert (path.read_bytes()[:4], world.error()) == (b"ours", "")


def mounts_of(pid: int) -> mountinfo.MountTable:
    return mountinfo.parse(Path(f"/proc/{pid}/mountinfo").read_bytes())


async def test_a_namespace_that_has_ended_leaves_no_other_one_open(tmp_path: Path, monkeypatch) -> None:
    service = ("unshare", "-m", "sh", "-c", f"mount -t tmpfs none {tmp_path} && echo && exec cat")
    with running(*service) as staying:
        (ours,) = mounts_of(staying).at(str(tmp_path))
        with running("nsenter", "-m", "-t", str(staying), "unshare", "-m", "sh", "-c", "echo; exec cat") as ending:
            found = {int(process.name): one async for one in namespaces.every() for process in one.processes}

        async def every():
            yield found[int(ending)]
            yield found[int(staying)]

        monkeypatch.setattr(namespaces, "every", every)
        with pytest.raises(FileNotFoundError):
            await lost_devices._forbid_elsewhere(ours.device, lambda mount: True)
        (after,) = mounts_of(staying).at(str(tmp_path))
        assert after.options - ours.options == {"nodev"}


async def test_a_target_that_its_plugin_unmounts_meanwhile_does_not_end_the_node_agent(tmp_path, monkeypatch) -> None:
    """The caller logs an OSError, and tries again if the target is still there."""
    monkeypatch.setattr(lost_devices.syscalls, "bind", lambda source, target: None)
    paths = SimpleNamespace(target=lambda key, item: str(tmp_path))
    record = SimpleNamespace(key=None, targets={"a1": SimpleNamespace(path="")})
    with pytest.raises(OSError, match="was unmounted meanwhile"):
        await lost_devices.block(paths, record, "a1")
