"""Mounts that no process has in its table hold a volume, too."""

import asyncio
import contextlib
import errno
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.world import World, attachment, claim, needs_root, remove_tree, until
from tests.hosts.node.reconcile.helpers import MAPS, container, mounted, release, running
from volstore.hosts.node.host import users
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo, namespaces

pytestmark = needs_root
_THREAD = """
import ctypes, os, sys, threading
def stay():
    libc, namespace = ctypes.CDLL(None), os.open(sys.argv[1], os.O_RDONLY)
    assert libc.unshare(0x200) == libc.setns(namespace, 0) == 0
    os.close(namespace)
    print(flush=True)
    sys.stdin.read()
threading.Thread(target=stay).start()
"""


def cpu_for_binding(file: Path) -> str:
    """Linux binds a mount namespace to a file only if its ID exceeds ours, and 6.18 counts those IDs for each CPU."""
    file.touch()
    syscalls.bind(str(file), str(file))
    syscalls.make_private(str(file))
    for cpu in map(str, sorted(os.sched_getaffinity(0))):
        trial = ["taskset", "-c", cpu, "unshare", f"--mount={file}", "true"]
        if subprocess.run(trial, check=False).returncode == 0:
            syscalls.unmount(str(file), detach=True)
            return cpu
    raise AssertionError("no CPU makes a mount namespace that can be bound")


@contextlib.contextmanager
def deserted(world: World, holder: str, script: str = "true") -> Iterator[str]:
    """A private copy of the host's mounts whose last process has ended. Gives a path to it."""
    file = world.root / "namespace"
    pinned = ["taskset", "-c", cpu_for_binding(file)] if holder == "file" else []
    with contextlib.ExitStack() as held:
        with running(*pinned, "unshare", "-m", "sh", "-ec", f"{script}; echo; exec cat") as pid:
            way = f"/proc/{pid}/ns/mnt"
            if holder == "descriptor":
                way = f"/proc/{os.getpid()}/fd/{held.enter_context(Path(way).open()).fileno()}"
            elif holder == "thread":
                owner = held.enter_context(running(sys.executable, "-ISc", _THREAD, way))
                way = next(f"{one}/ns/mnt" for one in Path(f"/proc/{owner}/task").iterdir() if one.name != str(owner))
            else:
                syscalls.bind(way, way := str(file))
                held.callback(syscalls.unmount, way, detach=True)
        yield way


def refusal(world: World) -> str:
    release(world)
    until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
    return world.error()


def goes(world: World) -> None:
    release(world, force=True)  # other work ends the pause
    until(lambda: world.state("a1") == "gone", world.error)


@pytest.mark.parametrize("holder", ["file", "descriptor", "thread"])
def test_a_bind_in_a_namespace_without_a_process_holds_the_volume(world: World, holder: str) -> None:
    async def found() -> list[int]:
        return [one.number async for one in namespaces.every() if os.fsencode(inside) in one.table]

    world.volume()
    (inside := world.root / "inside").mkdir()
    with deserted(world, holder, f"mount --bind {mounted(world)} {inside}") as way:
        number = Path(way).stat().st_ino
        assert f"also mounted at {inside}, for " in refusal(world)
        # While another test's agent looks into the namespace, its process is named instead.
        named = f"[{Path(way).parts[2]}]" if holder == "thread" else f"{inside}, for mount namespace {number}"
        until(lambda: named in world.error(), world.error)
        with mock.patch.object(syscalls, "mount_namespaces", side_effect=OSError(errno.ENOTTY, "an older kernel")):
            assert asyncio.run(found()) == [number]
    goes(world)


def test_a_mere_copy_without_a_process_loses_the_volume(world: World) -> None:
    world.volume()
    (world.user / "db").mkdir()
    path = mounted(world)
    with deserted(world, "file") as way:
        release(world)
        until(lambda: world.state("a1") == "gone", world.error)
        assert subprocess.check_output(["nsenter", f"--mount={way}", "ls", path]) == b""


@pytest.mark.parametrize("script", ["exec 3>> {path}/data", "cd {path}", 'exec "$0" -ISc "$1" {path}/data'])
def test_a_writer_in_a_lazily_unmounted_path_holds_the_volume(world: World, script: str) -> None:
    world.volume()
    path = mounted(world)
    with running("sh", "-ec", f"{script.format(path=path)}; echo; exec cat", sys.executable, MAPS) as pid:
        os.kill(world.agent_pid, signal.SIGSTOP)  # It would mount the path again at once.
        syscalls.unmount(str(path), detach=True)
        remove_tree(path)  # This ends the mount's copies in the namespaces of other tests.
        path.mkdir()
        os.kill(world.agent_pid, signal.SIGCONT)
        assert f"[{pid}]" in refusal(world)
    goes(world)


def test_an_overlay_holds_the_volume_with_its_upper_directory(world: World) -> None:
    world.volume()
    path, over = mounted(world), world.root / "over"
    for directory in (over, path / "upper", path / "work"):
        directory.mkdir()
    options = f"lowerdir={over},upperdir={path}/upper,workdir={path}/work"
    if subprocess.run(["mount", "-t", "overlay", "-o", options, "overlay", over], check=False).returncode:
        pytest.skip("this kernel mounts no overlay on the file system of /tmp")
    assert f"an overlay at {over}" in refusal(world)
    syscalls.unmount(str(over))
    goes(world)


def test_nobody_is_told_to_unmount_a_named_volume_of_docker(world: World) -> None:
    world.volume()
    (named := world.root / "docker/volumes/db/_data").mkdir(parents=True)
    syscalls.bind(str(mounted(world)), str(named))
    assert "for this host: stop the container of that named volume" in refusal(world)


def test_force_leaves_no_file_to_a_loop_device(world: World) -> None:
    (world.volume() / "image").write_bytes(bytes(4096))
    loop = subprocess.check_output(["losetup", "--find", "--show", mounted(world) / "image"], text=True).strip()
    try:
        release(world, force=True)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"{loop} would go on writing" in world.error()
    finally:
        subprocess.run(["losetup", "--detach", loop], check=True)


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("mkfs.ext4 -q {target}; mount {target} {inside}", "holds the device"),
        ("cp -a {target} {inside}/node; umount -l {base}; exec 3<> {inside}/node", "the device is open in"),
    ],
)
def test_a_block_volume_stays_while_its_device_is_used(world: World, script: str, words: str) -> None:
    # The namespace also has the mounts of other tests. With one of the same name, it would pass for the driver's.
    disk = partial(attachment, external_id=world.block(world.root.name, 4 << 20).name, attachment_mode="block-device")
    (inside := world.root / "inside").mkdir()
    world.start_driver()
    world.start_agent()
    world.want(disk(claim()))
    world.published()
    (target,) = mountinfo.read().below(f"{world.paths.base}/p")
    script = script.format(target=target, inside=inside, base=world.paths.base)
    with running("unshare", "-m", "sh", "-ec", f"{script}; echo; exec cat"):
        world.want(disk(claim(released=True), state="leaving"))
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert words in world.error()
    world.gone()


@pytest.mark.parametrize("name", ["x" * 255, "loop/file"], ids=["too long once deleted", "a loop in the volume"])
def test_a_lazily_unmounted_file_beside_the_volume_does_not_hold_it(world: World, name: str) -> None:
    (world.volume() / "loop").symlink_to("loop")
    (other := world.root / "other").joinpath("loop").mkdir(parents=True)
    mounted(world)
    script = f"mount --bind {other} {other}; exec 3> {other}/{name}; rm {other}/{name}; umount -l {other}"
    with running("unshare", "-m", "sh", "-ec", f"{script}; echo; exec cat"):
        assert refusal(world) == ""


@pytest.mark.parametrize(
    "script", ["exec 3>> {target}/data", "exec 3< {target}/data", 'exec "$0" -ISc "$1" {target}/data']
)
def test_a_driver_is_not_asked_to_unmount_a_target_in_use(world: World, script: str) -> None:
    """Some drivers unmount lazily. Even a reader would keep a disk's file system mounted then."""
    world.volume()
    world.faults(Fault(call="NodeUnpublishVolume", kind="unmounts_lazily"))
    mounted(world)
    script = script.format(target=world.target())
    with running("sh", "-ec", f"{script}; echo; exec cat", sys.executable, MAPS) as pid:
        assert f"[{pid}]" in refusal(world)
        assert world.calls("NodeUnpublishVolume") == []
    goes(world)


def test_a_descriptor_of_the_directory_under_a_target_holds_nothing(world: World) -> None:
    """A FUSE program may open its mount point before it mounts."""
    volume = world.volume()
    world.target().mkdir(parents=True)
    with running("sh", "-ec", f"exec 3< {world.target()}; echo; exec cat"):
        syscalls.bind(str(volume), str(world.target()))
        assert asyncio.run(users.holding(str(world.target()))) == []


@pytest.mark.parametrize("force", [False, True])
def test_a_writer_of_a_device_node_holds_the_volume(world: World, force: bool) -> None:
    """Nothing is mounted there, so the kernel calls nothing busy."""
    disk = partial(attachment, external_id=world.block(world.root.name).name, attachment_mode="block-device")
    world.start_driver(Fault(call="NodePublishVolume", kind="makes_node"))
    world.start_agent()
    world.want(disk(claim()))
    world.published()
    with running("sh", "-ec", f"exec 3<> {world.target(volume=disk().external_id)}; echo; exec cat") as pid:
        world.want(disk(claim(released=True, force=force), state="leaving"))
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"[{pid}]" in world.error()


def test_a_container_with_the_hosts_root_does_not_pass_for_the_driver(world: World) -> None:
    """As with `-v /srv/db:/data -v /:/host`: it has the target, too, and got it after its own mount."""
    world.volume()
    for name in ("inside", "host"):
        (world.root / name).mkdir()
    base = world.paths.base
    script = f"mount --bind {mounted(world)} {world.root}/inside; mount --rbind {base} {world.root}/host"
    with container(f"{script}; umount -l {base}") as pid:
        assert f"[{pid}]: stop that container" in refusal(world)
    goes(world)


@pytest.mark.parametrize(
    ("mode", "script"),
    [
        ("write", "mount -o bind,ro {path} {inside}"),
        ("read", "mount -o bind,ro {path} {inside}"),
        ("write", "mount -o bind,ro {path} {inside}; exec 3< {inside}/data; umount -l {inside}"),
    ],
)
def test_a_reader_holds_a_disks_own_file_system(world: World, mode: str, script: str) -> None:
    """It stays mounted for the reader, and writes to the disk when that one ends."""
    volume, image = world.volume(), world.block(size=4 << 20)
    subprocess.run(["mkfs.ext4", "-q", "-d", volume, image], check=True)
    subprocess.run(["mount", "-o", "loop", image, volume], check=True)
    (inside := world.root / "inside").mkdir()
    held = partial(claim, path=str(world.user / "db"), mode=mode)
    world.start_driver()
    world.start_agent()
    world.want(attachment(held()))
    world.published()
    with container(script.format(path=held().path, inside=inside)) as pid:
        world.want(attachment(held(released=True), state="leaving"))
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"[{pid}]" in world.error()
    world.want(attachment(held(released=True, force=True), state="leaving"))
    until(lambda: world.state("a1") == "gone", world.error)
