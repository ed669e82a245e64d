"""The storage check of `volstore run`, on an ext4 that the test has made."""

import asyncio
import contextlib
import signal
import subprocess

import pytest

from tests.hosts.csi.world import needs_root
from tests.waiting import eventually
from volstore.hosts.run import checks
from volstore.linux.process.workload import Children

pytestmark = needs_root


@pytest.fixture
def volume(tmp_path):
    (point := tmp_path / "point").mkdir()
    subprocess.run(["mkfs.ext4", "-q", tmp_path / "image", "8M"], check=True)
    subprocess.run(["mount", "-o", "loop", tmp_path / "image", point], check=True)
    yield point
    subprocess.run(["fsfreeze", "--unfreeze", point], capture_output=True)
    subprocess.run(["umount", "--lazy", point], check=True)


@contextlib.asynccontextmanager
async def checked(volume, seconds):
    children, loop = Children(), asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGCHLD, children.collect)
    check = checks.StorageCheck(children, "v", str(volume), seconds, lambda: None)
    watching = asyncio.create_task(check.watch())
    try:
        yield check, watching
    finally:
        watching.cancel()
        await check.end()
        loop.remove_signal_handler(signal.SIGCHLD)


def fill(volume):
    subprocess.run(["dd", "if=/dev/zero", f"of={volume}/filler", "bs=1k"], capture_output=True)


def freeze(volume, option):
    subprocess.run(["fsfreeze", option, volume], check=True)


async def test_a_full_disk_works(volume):
    fill(volume)
    async with checked(volume, 60) as (check, _):
        await eventually(lambda: check.is_settled)
        assert check.doubt == ""


async def test_a_frozen_disk_hangs_and_the_verdict_is_withdrawn_after_the_thaw(volume, monkeypatch):
    monkeypatch.setattr(checks, "STORAGE_INTERVAL", 0.1)
    freeze(volume, "--freeze")
    async with checked(volume, 0.5) as (check, watching):
        await eventually(lambda: check.is_hung)
        watching.cancel()
        await check.end()
        assert check.doubt == "the storage of v doesn't answer"
        freeze(volume, "--unfreeze")
        await asyncio.wait_for(check.until_recovered(), 60)
        assert (check.doubt, check.is_hung) == ("", False)
