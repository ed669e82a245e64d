"""The search for open files reads every thread, on old and new kernels."""

import asyncio
import errno
import mmap
import os
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest

from tests.csi.world import needs_root
from tests.linux import threaded
from tests.node.reconcile.helpers import running
from volstore.linux import namespaces, open_files, proc_stat, processes, syscalls

pytestmark = needs_root
_READ, _WRITE = mmap.PROT_READ, mmap.PROT_WRITE
_MAPPINGS = {
    "written": ("r+b", mmap.MAP_SHARED, _READ | _WRITE),
    "only written": ("r+b", mmap.MAP_SHARED, _WRITE),
    "writable after mprotect": ("r+b", mmap.MAP_SHARED, _READ),
    "read": ("rb", mmap.MAP_SHARED, _READ),
    "copied": ("rb", mmap.MAP_PRIVATE, _READ | _WRITE),
}


@pytest.fixture(params=["this kernel", "an old kernel"])
def kernel(request, monkeypatch):
    if request.param != "this kernel":
        monkeypatch.setattr(syscalls, "_KCMP", None)
        for call in ("shared_ranges", "mount_namespaces"):
            monkeypatch.setattr(syscalls, call, mock.Mock(side_effect=OSError(errno.ENOTTY, "")))


@pytest.fixture
def file(tmp_path):
    (tmp_path / "data").write_bytes(b"x")
    return tmp_path / "data"


async def writers_in(folder):
    return {each.pid for each in (await open_files.search()).within(str(folder)) if each.allows_writes}


@pytest.mark.parametrize("way", threaded.WAYS)
async def test_a_writer_in_any_thread_is_found(kernel, file, way):
    with running(*threaded.writer(way, file)) as pid:
        assert await writers_in(file.parent) == {pid}
        assert not proc_stat.life_of(pid).ended
        homes = [each async for each in namespaces.every() if Path(f"/proc/{pid}") in each.processes]
        assert len(homes) == (2 if way == "own mount namespace" else 1)
    assert await writers_in(file.parent) == set()


async def test_shared_mappings_are_found_and_private_ones_on_request(kernel, tmp_path):
    async def mappings(device=""):
        found = (await open_files.search(device)).within(str(tmp_path))
        return {Path(each.name).name: each.allows_writes for each in found if "map_files" in each.link}

    with ExitStack() as mapped:
        for name, (mode, flags, protection) in _MAPPINGS.items():
            (tmp_path / name).write_bytes(b"x")
            with (tmp_path / name).open(mode) as file:
                mapped.enter_context(mmap.mmap(file.fileno(), 0, flags, protection))
        shared = {"written": True, "only written": True, "writable after mprotect": True, "read": False}
        assert await mappings() == shared
        assert await mappings(syscalls.file_facts(str(tmp_path)).device) == shared | {"copied": False}


async def test_a_process_that_starts_during_the_pass_is_read(file, monkeypatch):
    with running(*threaded.writer("own files", file)) as pid:
        listings = [[Path(f"/proc/{os.getpid()}")], *[[Path(f"/proc/{pid}")]] * 2]
        monkeypatch.setattr(processes, "every", mock.Mock(side_effect=listings))
        assert await writers_in(file.parent) == {pid}


async def test_callers_share_a_pass_that_began_after_their_call(file, monkeypatch):
    has_read, may_answer, ask_child = asyncio.Event(), asyncio.Event(), open_files.ask_child

    async def held_back(*arguments, **options):
        answer = await ask_child(*arguments, **options)
        has_read.set()
        await may_answer.wait()
        return answer

    monkeypatch.setattr(open_files, "ask_child", held_back)
    early = asyncio.create_task(open_files.search())
    await has_read.wait()
    with file.open("a"):
        late = asyncio.gather(*(open_files.search(device) for device in ("", "147:0", "147:1")))
        await asyncio.sleep(0)
        may_answer.set()
        (shared,) = set(await late)
    assert not (await early).within(str(file))
    assert shared.within(str(file))


async def test_a_file_whose_name_is_too_long_to_tell_is_found_by_its_device(tmp_path):
    descends = "import os, sys; os.chdir(sys.argv[1])\nfor name in ['x' * 250] * 20: os.mkdir(name); os.chdir(name)\n"
    with running(sys.executable, "-ISc", descends + "print(flush=True); sys.stdin.read()", str(tmp_path)) as pid:
        found = (await open_files.search()).on(syscalls.file_facts(str(tmp_path)).device)
    assert f"/proc/{pid}/cwd" in [each.link for each in found]
