"""Who still uses a volume: mounts in containers and open files count, copies of the host's mounts don't."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root
from volstore.hosts.node.holds import hold_users
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Path]:
    """A driver's mount, which is also bound at `srv`."""
    source, target, path = tmp_path / "source", tmp_path / "base/p/1/2/m", tmp_path / "srv"
    for directory in (source / "data", target, path, tmp_path / "inside"):
        directory.mkdir(parents=True)
    with contextlib.ExitStack() as undo:
        for what, where in ((source, target), (source / "data", path)):
            syscalls.bind(str(what), str(where))
            undo.callback(syscalls.unmount, str(where))
            syscalls.make_private(str(where))
        yield target


@contextlib.contextmanager
def in_a_namespace(script: str) -> Iterator[None]:
    command = ["unshare", "--mount", "sh", "-ec", f"{script}; echo; read never"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        yield


@needs_root
async def test_a_container_and_an_open_file_are_users(tmp_path: Path, target: Path) -> None:
    async def is_used() -> bool:
        return any((await hold_users.count_users(mountinfo.read(), str(tmp_path / "base"), [str(target)])).values())

    with in_a_namespace("true"):
        assert not await is_used()
    bind = f"mount -n --bind {target}/data {tmp_path}/inside"
    with in_a_namespace(bind):
        assert await is_used()
    with in_a_namespace(f"{bind}; umount -n {target} {tmp_path}/srv"):
        assert await is_used()
    descriptor = os.open(target / "data", os.O_RDONLY)
    try:
        assert await is_used()
    finally:
        os.close(descriptor)
    assert not await is_used()


def test_a_process_that_has_ended_is_no_owner_even_before_it_is_reaped() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert hold_users.process(child.pid) is not None
        child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert hold_users.process(child.pid) is None
