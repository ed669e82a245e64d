"""The search for open files reads every thread, on old and new kernels."""

import asyncio
import errno
import mmap
import os
import signal
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.reconcile.helpers import running
from tests.linux import threaded
from volstore.linux import syscalls
from volstore.linux.mounts import namespaces
from volstore.linux.process import open_files, proc_stat, processes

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


_CHANGES = """
import ctypes, mmap, os, signal, sys, threading
file, number = sys.argv[1], os.open(sys.argv[1], os.O_RDWR)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
def change():
    {before}
    print(flush=True)
    signal.sigwait([signal.SIGUSR1])
    {change}
    os.mkdir(file + ".changed")
    sys.stdin.read()
{start}
"""
_MAPS = "mmap.mmap(os.open(file, os.O_RDWR), 0); os.closerange(3, 99)"


def change_and_wait(pid, file):
    os.kill(pid, signal.SIGUSR1)
    until(Path(f"{file}.changed").exists, "the program has made its change")


@pytest.mark.parametrize(
    ("before", "change"),
    [("", "os.open(file, os.O_RDWR); os.close(number)"), (f"mapped = {_MAPS}", f"mapped = {_MAPS}")],
    ids=["descriptor", "mapping"],
)
async def test_a_writer_that_replaces_its_file_during_the_pass_is_found(file, monkeypatch, before, change):
    def too_late(path, link=os.readlink):
        if link(path) == str(file):
            monkeypatch.undo()
            change_and_wait(pid, file)
        return link(path)

    program = _CHANGES.format(before=before, change=change, start="change()")
    with running(sys.executable, "-ISc", program, str(file)) as pid:
        monkeypatch.setattr(os, "readlink", too_late)
        assert await writers_in(file.parent) == {pid}


async def test_a_writer_whose_second_thread_starts_a_program_during_the_pass_is_found(file, monkeypatch):
    def too_late(process, id, thread_of=proc_stat.thread_of):
        if int(process.name) == pid != id:
            monkeypatch.undo()
            change_and_wait(pid, file)
        return thread_of(process, id)

    program = _CHANGES.format(
        before="while os.path.exists(f'/proc/{os.getpid()}/cwd'): os.sched_yield()",
        change="os.dup2(number, 9); os.execlp('sh', 'sh', '-c', 'mkdir $0.changed 9>&-; read line', file)",
        start="threading.Thread(target=change).start(); ctypes.CDLL(None).pthread_exit(0)",
    )
    with running(sys.executable, "-ISc", program, str(file)) as pid:
        monkeypatch.setattr(proc_stat, "thread_of", too_late)
        files = await open_files.search()
    assert pid in {each.pid for each in files.within(str(file))}
    assert not files.users[pid].is_ending


async def test_a_cancelled_caller_and_a_failed_pass_harm_no_other_search(file, monkeypatch):
    with monkeypatch.context() as broken:
        broken.setattr(processes, "every", mock.Mock(side_effect=MemoryError))
        with pytest.raises(OSError, match="can't be searched"):
            await open_files.search()
    with file.open("a"):
        cancelled, other = (asyncio.create_task(writers_in(file.parent)) for _ in range(2))
        await asyncio.sleep(0)
        cancelled.cancel()
        assert await other == {os.getpid()}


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
