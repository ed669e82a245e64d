"""The agent removes only what is its own, and trusts only mounts that it can see."""

import asyncio
import errno
import os
import socket
import subprocess
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from tests.hosts.csi.world import World, attachment, claim, needs_root, until
from tests.hosts.node.reconcile.helpers import share
from volstore.common.host_paths import BASE
from volstore.hosts.node import daemon
from volstore.hosts.node.host.host import Host, HostRefused
from volstore.hosts.node.reconcile.paths import Paths
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.linux.process.children import ask_child, in_child


async def test_a_staging_path_that_a_driver_linked_to_the_data_loses_no_directory(tmp_path: Path) -> None:
    empty, staging = tmp_path / "data/pg_tblspc", tmp_path / "staging"
    empty.mkdir(parents=True)
    staging.symlink_to(empty.parent)
    await Host(Paths(BASE)).unmount_tree(str(staging))
    assert empty.is_dir()


def test_a_mount_under_a_later_one_above_it_does_not_show() -> None:
    lines = [
        b"1 9 8:1 / / rw - ext4 /dev/a rw",
        b"2 1 8:1 /b /b rw - ext4 /dev/a rw",
        b"3 1 8:2 / /b/covered rw - ext4 /dev/b rw",
        b"4 2 8:3 / /b/m rw - ext4 /dev/c rw",
        b"5 4 8:4 / /b/m rw - ext4 /dev/d rw",
    ]
    table = mountinfo.parse(b"\n".join(lines))
    assert [table.shows(path) for path in ("/b", "/b/covered", "/b/m", "/b/m/x")] == [True, False, True, False]
    assert [table.holding(path).id for path in ("/b/covered", "/b/m/x", "/c")] == [2, 5, 1]


def test_a_base_behind_a_link_is_refused(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    with tempfile.TemporaryDirectory() as short:
        Path(short, "link").symlink_to(tmp_path / "real")
        with pytest.raises(HostRefused, match=f"symbolic link: give {tmp_path}/real/csi as base_dir"):
            asyncio.run(Host(Paths(f"{short}/link/csi")).prepare_base())


def plugin_first(world: World) -> None:
    """As in a container that shares the base, on a host whose mounts are shared as systemd has them."""
    world.volume()
    Path(world.paths.base).mkdir()
    share(world.root)
    world.start_driver(wrapper=["unshare", "-m", "--propagation", "unchanged"])
    until(Path(world.driver_settings.socket).exists, "the driver serves")


@needs_root
def test_a_plugin_that_started_before_the_agent_shows_its_volume(world: World) -> None:
    plugin_first(world)
    world.start_agent()
    world.want(attachment(claim(path=str(world.user / "db"))))
    world.published()
    assert (world.target() / "data").read_text() == (world.user / "db/data").read_text() == "precious"
    world.want(attachment(claim(path=str(world.user / "db"), released=True), state="leaving"))
    world.gone()


@needs_root
def test_a_covered_target_is_not_published(world: World) -> None:
    plugin_first(world)
    share(Path(world.paths.base))
    world.start_agent()
    world.want(attachment(claim()))
    until(lambda: "covered" in world.error() or world.state("a1") == "published", world.error)
    assert "is covered by a later mount above it: start the plugin again" in world.error()
    assert world.state("a1") != "published"


@needs_root
def test_a_mount_that_is_made_read_only_keeps_its_other_options(world: World) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "nosymfollow,noexec", "none", world.user], check=True)
    syscalls.make_read_only(mountinfo.read().at(str(world.user))[-1])
    assert mountinfo.read().at(str(world.user))[-1].options >= {"ro", "nosymfollow", "noexec"}


async def test_a_child_that_has_ended_counts_although_the_agent_was_late() -> None:
    def stall() -> None:
        os.waitid(os.P_PID, forked[0], os.WEXITED | os.WNOWAIT)

    def fork() -> int:
        forked.append(real_fork())
        return forked[0]

    forked, real_fork = [], os.fork
    asyncio.get_running_loop().call_soon(stall)
    with mock.patch.object(os, "fork", fork):
        assert await ask_child(lambda: b"done", timeout_seconds=0) == b"done"


async def test_a_child_keeps_no_descriptor_of_the_agent() -> None:
    with socket.socket() as listening, pytest.raises(OSError, match="Bad file descriptor"):
        await in_child(lambda: os.fstat(listening.fileno()))


async def test_an_old_kernel_is_named_at_the_start() -> None:
    missing = OSError(errno.ENOSYS, "Function not implemented")
    with (
        mock.patch.object(daemon, "pidfd_open", side_effect=missing),
        pytest.raises(daemon.CannotRun, match=r"Linux 5\.3 or later"),
    ):
        await daemon.run(None)


@needs_root
def test_the_cached_table_shows_each_mount_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(mountinfo, "CACHE_SECONDS", 600)
    cache, point = mountinfo.Cache(), str(tmp_path)
    assert not cache.read().at(point)
    subprocess.run(["mount", "-t", "tmpfs", "none", point], check=True)
    try:
        (mount,) = cache.read().at(point)
        assert not mount.read_only
        syscalls.make_read_only(mount)
        assert cache.read().at(point)[0].read_only
    finally:
        syscalls.unmount(point)
    assert not cache.read().at(point)
