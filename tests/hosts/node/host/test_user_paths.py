"""A user's path never passes for its volume: not after a reboot, not inside another, and not when it is dead."""

import contextlib
import ctypes
import fcntl
import json
import os
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.fleet import Fleet, first_reason
from tests.hosts.csi.world import PLUGIN, World, attachment, claim, needs_root, until
from tests.hosts.node.helpers import one_host
from tests.hosts.node.host.helpers import disk, mount, release
from tests.hosts.node.reconcile.helpers import done, told
from volstore.hosts.node.host.host import Host
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.protocol.work import Attachment, Revoked

pytestmark = needs_root
_SHUT_DOWN, _WITHOUT_FLUSH = 0x8004587D, 2
_REMOUNT_READ_ONLY = 33


def power_cut(root: Path) -> None:
    for point in reversed(mountinfo.read().below(str(root))):
        syscalls.unmount(point, detach=True)


def reboot(world: World) -> None:
    world.kill_agent()
    power_cut(world.root)
    world.agent_settings.report.unlink()
    world.agent_settings.boot_id = "second"


def is_sealed(path: Path) -> bool:
    try:
        os.utime(path)
    except PermissionError:
        return True
    return False


def at(path: Path, name: str = "db1", *, released: bool = False) -> Attachment:
    one = claim("a1" if name == "db1" else name, path=str(path), released=released)
    return attachment(one, external_id=name, state="leaving" if released else "attached")


def started(world: World, *attachments: Attachment) -> None:
    world.start_driver()
    world.start_agent()
    world.want(*attachments)
    for one in attachments:
        world.published(one.claims[0].allocation_id)


@pytest.mark.parametrize("existed", [False, True])
def test_not_even_root_writes_to_a_mount_point_until_it_is_given_back(world: World, existed: bool) -> None:
    world.volume()
    path = world.user / "db"
    if existed:
        path.mkdir()
    started(world, at(path))
    reboot(world)
    with pytest.raises(PermissionError):
        (path / "data").touch()
    world.start_agent()
    world.published()
    (path / "more").write_text((path / "data").read_text())
    reboot(world)
    world.want(at(path, released=True))
    world.start_agent(boot_id="third")
    until(lambda: world.state("a1") == "gone", world.error)
    assert path.exists() == existed
    assert not existed or not (is_sealed(path) or os.listxattr(path))


def test_a_path_is_unmounted_although_its_mount_has_got_another_origin(world: World) -> None:
    directory = world.volume()
    started(world, at(path := world.user / "db"))
    directory.rename(directory.with_name("renamed"))
    directory.mkdir()
    world.want(at(path, released=True))
    world.gone()
    assert not mountinfo.read().at(str(path))


def test_the_file_under_a_block_volume_is_sealed(world: World) -> None:
    path, name = world.user / "disk", world.block(world.root.name).name
    started(world, attachment(claim(path=str(path)), external_id=name, attachment_mode="block-device"))
    path.write_bytes(b"precious")
    reboot(world)
    with pytest.raises(PermissionError):
        path.write_bytes(b"lost")


def test_a_mount_point_stays_sealed_while_a_failed_mount_is_undone(world: World) -> None:
    world.volume()
    started(world, at(path := world.user / "db"))
    reboot(world)
    world.faults(Fault(call="NodePublishVolume", kind="fails", code="PERMISSION_DENIED"))
    world.start_agent()
    until(lambda: world.faults_left() == 0 and world.error(), "it has failed")
    world.want(attachment(claim(path=str(path)), secrets={"now": "right"}))
    world.published()
    assert world.calls("NodeUnpublishVolume")
    assert "step=unbind" not in world.log.read_text()
    world.want(at(path, released=True))
    world.gone()


def test_a_mount_point_that_its_owner_made_immutable_stays_so(world: World) -> None:
    world.volume()
    (path := world.user / "db").mkdir()
    subprocess.run(["chattr", "+i", path], check=True)
    started(world, at(path))
    world.want(at(path, released=True))
    until(lambda: world.state("a1") == "gone", world.error)
    assert is_sealed(path)


def test_the_mount_point_under_an_older_agents_mount_is_sealed(world: World) -> None:
    world.volume()
    started(world, at(path := world.user / "db"))
    world.kill_agent()
    syscalls.unmount(str(path))
    subprocess.run(["chattr", "-i", path], check=True)
    syscalls.bind(str(world.target()), str(path))
    (file,) = world.agent_settings.state.glob("*.json")
    record = json.loads(file.read_text())
    del record["targets"]["a1"]["sealed"]
    file.write_text(json.dumps(record))
    world.start_agent()
    until(lambda: "sealed" in file.read_text() and json.loads(file.read_text())["targets"]["a1"]["sealed"], "a seal")
    assert not is_sealed(path)
    reboot(world)
    assert is_sealed(path)


def test_a_mount_point_on_a_file_system_without_the_flag_is_used_with_a_warning(world: World) -> None:
    world.volume()
    subprocess.run(["mount", "-t", "ramfs", "none", world.user], check=True)
    started(world, at(world.user / "db"))
    assert "mount_point_stays_writable" in world.log.read_text()
    world.want(at(world.user / "db", released=True))
    until(lambda: world.state("a1") == "gone", world.error)


@pytest.mark.parametrize("force", [False, True])
def test_an_outer_volume_comes_first_and_leaves_last(world: World, force: bool) -> None:
    data = world.volume()
    world.volume("wal", content="inner")
    outer, inner = world.user / "db", world.user / "db/wal"
    started(world, at(inner, "wal"), at(outer))
    reboot(world)
    world.want(at(inner, "wal"), attachment(claim(path=str(outer)), state="attaching"))
    world.start_agent()
    until(lambda: f"it lies inside {outer}, where volume db1 isn't mounted yet" in world.error(), world.error)
    world.want(at(inner, "wal"), at(outer))
    world.published("wal")
    assert [(path / "data").read_text() for path in (outer, inner)] == ["precious", "inner"]
    leaving = attachment(claim(path=str(outer), released=True, force=force), state="leaving")
    world.want(at(inner, "wal"), leaving)
    until(lambda: f"{inner} is mounted inside" in world.error(), world.error)
    world.want(at(inner, "wal", released=True), leaving)
    world.gone()
    assert [one.name for one in data.iterdir()] == ["data"]


@contextlib.contextmanager
def hung(path: Path) -> Iterator[None]:
    """A file system whose server never answers."""
    if not Path("/dev/fuse").exists():
        pytest.skip("this kernel has no FUSE")
    path.mkdir()
    server = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={server},rootmode=40000,user_id=0,group_id=0"
    assert ctypes.CDLL(None).mount(b"test", bytes(path), b"fuse", 0, options.encode()) == 0
    try:
        yield
    finally:
        os.close(server)
        syscalls.unmount(str(path), detach=True)


def test_a_path_that_hangs_holds_up_only_its_own_volume(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    fleet.volume()
    fleet.volume("other")
    with hung(host.user / "nas"):
        stuck = host.popen("mount", "-wait", "2s", "other", str(host.user / "nas/x"))
        assert (host.mount() / "data").read_text() == "precious"
        assert "lies on a file system that doesn't answer" in stuck.communicate(timeout=60)[1]
        assert [row["Volume"] for row in done(host, Do="mounts")] == ["db1"]


def test_a_claim_of_a_path_that_hangs_holds_up_only_its_own_volume(world: World) -> None:
    world.volume()
    world.volume("other")
    with hung(world.user / "nas"):
        world.start_driver()
        world.start_agent()
        world.want(at(world.user / "nas/x", "other"), at(world.user / "db"))
        world.published()
        until(lambda: "lies on a file system that doesn't answer" in world.error(), world.error)
        world.want(at(world.user / "nas/x", "other", released=True))
        until(lambda: world.state("other") == "gone", world.error)


def test_a_mount_point_stays_sealed_while_a_dead_fuse_mount_is_replaced(world: World) -> None:
    if not Path("/dev/fuse").exists():
        pytest.skip("this kernel has no FUSE")
    world.volume()
    world.faults(Fault(call="NodePublishVolume", kind="mounts_fuse"))
    started(world, at(path := world.user / "db"))
    world.kill_driver()
    world.start_driver(Fault(call="NodePublishVolume", kind="hang"))
    until(lambda: len(world.calls("NodePublishVolume")) == 2, world.error)
    assert not world.mounts(path)
    assert is_sealed(path)


def shut_down(path: Path) -> None:
    """As the kernel does when the storage fails."""
    assert mountinfo.read().at(str(path))[-1].source.startswith("/dev/loop")
    descriptor = os.open(path, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, _SHUT_DOWN, struct.pack("I", _WITHOUT_FLUSH))
    finally:
        os.close(descriptor)


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_a_dead_file_system_is_reported_and_can_leave(world: World, kind: str) -> None:
    name = disk(world, kind)
    shut_down(mount(world, name))
    world.kill_agent()
    world.start_agent()  # It looks as soon as a plugin has answered.
    until(world.error, "it is noticed")
    (reported,) = world.report().attachments
    assert "its file system is dead (Input/output error)" in reported.error
    assert reported.targets[0].error == reported.error
    release(world, name)
    world.gone()


async def test_a_file_system_that_has_become_read_only_is_a_fault(world: World) -> None:
    name = disk(world)
    mount(world, name)
    staging, target = world.staging(name), str(world.target(volume=name))
    assert mountinfo.read().at(str(staging))[-1].source.startswith("/dev/loop")
    assert ctypes.CDLL(None).mount(None, bytes(staging), None, _REMOUNT_READ_ONLY, None) == 0
    assert "has become read-only" in (await Host(world.paths).faults([target], paths=[]))[target].text


async def test_a_path_under_a_later_mount_is_a_fault(world: World) -> None:
    world.volume()
    started(world, at(path := world.user / "db"))
    host = Host(world.paths)
    assert await host.faults([str(world.target())], paths=[str(path)]) == {}
    syscalls.bind(str(world.volume("cover")), str(world.user))
    try:
        assert "is covered" in (await host.faults([str(world.target())], paths=[str(path)]))[str(path)].text
    finally:
        syscalls.unmount(str(world.user))


def test_a_dead_file_system_fails_a_repeated_mount_and_stays_claimed(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    with fleet.volume().with_suffix(".disk").open("wb") as image:
        image.truncate(4 << 20)
    subprocess.run(["mkfs.ext4", "-q", image.name], check=True)
    shut_down(path := host.mount())
    *_, last = told(host, Do="mount", Volume="db1", Path=str(path))
    assert "its file system is dead" in last["Failed"]
    until(lambda: "is dead" in done(host, Do="mounts")[0]["Error"], "mounts shows it")
    until(lambda: "is dead" in str(fleet.ask("GET", f"/v1/node/{host.id}/volumes")), "the servers know it")
    (broken,) = [one for one in fleet.ask("GET", "/v1/operator/health")["Details"] if one["Kind"] != "server"]
    assert (broken["Kind"], broken["VolumeID"], "is dead" in broken["Text"]) == ("mount-broken", "db1", True)
    host.unmount()
    host.mount()
    assert done(host, Do="mounts")[0]["Error"] == ""


def test_services_can_wait_until_the_volumes_are_back(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    fleet.volume()
    path = host.mount()
    host.kill_agent()
    host.kill_driver()
    power_cut(host.root)
    waiting = host.popen("node", "wait")
    assert "no node agent answers" in waiting.stderr.readline()
    host.start_agent()
    assert any(f"volume db1 at {path}: " in line for line in waiting.stderr)
    code, _, err = host.run("node", "wait", "-wait", "0s")
    assert (code, f"volume db1 at {path}: " in err) == (1, True)
    host.start_driver()
    assert waiting.wait(60) == 0
    assert (path / "data").read_text() == "precious"


@pytest.mark.parametrize("existed", [False, True])
def test_a_mount_point_stays_sealed_after_a_fence(world: World, existed: bool) -> None:
    world.volume()
    path = world.user / "db"
    if existed:
        path.mkdir()
    started(world, at(path))
    reboot(world)
    world.want(revoked=[Revoked(plugin_id=PLUGIN, external_id="db1")])
    world.start_agent()
    until(lambda: (report := world.report()) is not None and not report.attachments, world.error)
    with pytest.raises(PermissionError):
        (path / "data").touch()
    world.want(at(path))
    world.published()
    world.want(at(path, released=True))
    until(lambda: world.state("a1") == "gone", world.error)
    assert not is_sealed(path)


def left(fleet: Fleet, node_id: str) -> None:
    until(lambda: not fleet.ask("GET", f"/v1/node/{node_id}/volumes")["Attachments"], "the volume has left")


def drain(fleet: Fleet, node_id: str) -> None:
    fleet.ask("PUT", f"/v1/node/{node_id}/drain", {"DrainSpec": {"Deadline": 0}})


@pytest.mark.parametrize("how", ["drain", "release", "drain while off"])
def test_a_mount_point_stays_sealed_after_a_release_from_elsewhere(fleet: Fleet, how: str) -> None:
    host = one_host(fleet)
    path = host.mount()
    if how == "drain while off":
        host.kill_agent()
        power_cut(host.root)
    if how == "release":
        (allocation,) = fleet.ask("GET", f"/v1/node/{host.id}/allocations")
        fleet.ask("PUT", "/v1/volume/csi/db1/claim", {"AllocationID": allocation["ID"], "Mode": "release"})
    else:
        drain(fleet, host.id)
    if how == "drain while off":
        host.start_agent()
    left(fleet, host.id)
    with pytest.raises(PermissionError):
        (path / "data").touch()
    fleet.ask("PUT", f"/v1/node/{host.id}/drain", {"DrainSpec": None, "MarkEligible": True})
    assert (host.mount() / "data").read_text() == "precious"
    host.unmount()
    assert not is_sealed(path)


@pytest.mark.parametrize("taken_back", [False, True])
def test_an_unmount_gives_the_point_back_after_a_restart_unless_it_was_taken_back(
    fleet: Fleet, taken_back: bool
) -> None:
    host = one_host(fleet)
    path = host.mount()
    with (path / "data").open():
        unmounting = host.popen("unmount", "db1")
        assert "is busy" in first_reason(unmounting)
        unmounting.kill()
        if taken_back:
            host.mount()
        host.kill_agent()
    drain(fleet, host.id)
    host.start_agent()
    left(fleet, host.id)
    assert is_sealed(path) if taken_back else not path.exists()
    until(lambda: not list(host.root.rglob("unmount-*")), "the note of the unmount is removed")


def test_a_failed_mount_leaves_a_sealed_point_sealed(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.mount()
    drain(fleet, host.id)
    left(fleet, host.id)
    assert host.run("mount", "--wait", "0s", "db1", str(path))[0] == 1
    assert is_sealed(path)


def test_the_path_of_a_schedulers_claim_is_removed_at_its_release(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.user / "task"
    allocation = {"ID": "a1", "NodeID": host.id, "JobID": "db", "ClientStatus": "running", "DesiredStatus": "run"}
    fleet.ask("PUT", "/v1/allocations", {"Allocations": [allocation]})
    fleet.ask("PUT", "/v1/volume/csi/db1/claim", {"AllocationID": "a1", "Mode": "write", "Path": str(path)})
    until((path / "data").exists, host.text)
    fleet.ask("PUT", "/v1/volume/csi/db1/claim", {"AllocationID": "a1", "Mode": "release"})
    left(fleet, host.id)
    assert not path.exists()
