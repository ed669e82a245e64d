"""Children that are reused keep nothing open between calls, and one that hangs holds up nobody else."""

import asyncio
import fcntl
import os
import signal
from functools import partial
from pathlib import Path

import pytest

from volstore.linux.process import children
from volstore.linux.process.children import TookTooLong, in_reused_child


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(children, "IDLE_SECONDS", 600)


async def ended(pid):
    async with asyncio.timeout(60):
        while os.path.lexists(f"/proc/{pid}"):  # noqa: ASYNC110, ASYNC240
            await asyncio.sleep(0.01)


def lock(path):
    fcntl.flock(os.open(path, os.O_RDONLY), fcntl.LOCK_EX)


async def test_many_calls_need_few_children(monkeypatch):
    monkeypatch.setattr(children, "SLOW_SECONDS", 600)
    pids = set(await asyncio.gather(*(in_reused_child(partial(os.getpid), timeout_seconds=60) for _ in range(50))))
    assert os.getpid() not in pids
    assert len(pids) <= children.REUSED_CHILDREN


async def test_an_error_is_raised_and_the_child_goes_on(tmp_path):
    pid = await in_reused_child(partial(os.getpid))
    with pytest.raises(FileNotFoundError):
        await in_reused_child(partial(os.rmdir, tmp_path / "missing"))
    assert await in_reused_child(partial(os.getpid)) == pid


async def test_a_calls_descriptors_are_closed_before_its_answer(tmp_path):
    (file := tmp_path / "file").touch()
    await in_reused_child(partial(lock, file))
    with file.open() as opened:
        fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises if the child still has the lock
    pid = await in_reused_child(partial(os.getpid))
    assert len(list(Path(f"/proc/{pid}/fd").iterdir())) == 4  # noqa: ASYNC240  # the standard ones, and its socket


async def test_calls_that_hang_hold_up_no_other():
    calls = [in_reused_child(partial(signal.pause), timeout_seconds=600) for _ in range(children.REUSED_CHILDREN + 1)]
    hanging = [asyncio.create_task(call) for call in calls]
    async with asyncio.timeout(60):
        assert await asyncio.create_task(in_reused_child(partial(abs, -1))) == 1
    assert not any(task.done() for task in hanging)
    for task in hanging:
        task.cancel()
    await asyncio.gather(*hanging, return_exceptions=True)


async def test_a_child_that_takes_too_long_is_killed():
    pid = await in_reused_child(partial(os.getpid))
    with pytest.raises(TookTooLong):
        await in_reused_child(partial(signal.pause), timeout_seconds=0.05)
    await ended(pid)
    assert await in_reused_child(partial(os.getpid)) != pid


async def test_a_child_that_dies_fails_only_its_own_call():
    with pytest.raises(OSError, match="Input/output error"):
        await in_reused_child(partial(os._exit, 0))
    os.kill(pid := await in_reused_child(partial(os.getpid)), signal.SIGKILL)
    await ended(pid)
    assert await in_reused_child(partial(abs, -1)) == 1


async def test_an_idle_child_ends(monkeypatch):
    monkeypatch.setattr(children, "IDLE_SECONDS", 0)
    await ended(await in_reused_child(partial(os.getpid)))
    assert not children._idle
