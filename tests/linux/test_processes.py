"""Old and new kernels tell alike which files a process writes through memory."""

from __future__ import annotations

import asyncio
import errno
import mmap
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest

from tests.csi.world import needs_root
from volstore.linux import processes, syscalls

pytestmark = needs_root
_READ, _WRITE = mmap.PROT_READ, mmap.PROT_WRITE
_MAPPINGS = {
    "written": (mmap.MAP_SHARED, _READ | _WRITE),
    "read": (mmap.MAP_SHARED, _READ),
    "copied": (mmap.MAP_PRIVATE, _READ | _WRITE),
    "only written": (mmap.MAP_SHARED, _WRITE),
    "written too": (mmap.MAP_SHARED, _READ | _WRITE),
}


@pytest.fixture(params=["this kernel", "before Linux 6.11"], autouse=True)
def kernel(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "this kernel":
        monkeypatch.setattr(syscalls, "shared_writable_ranges", mock.Mock(side_effect=OSError(errno.ENOTTY, "")))


def test_each_shared_mapping_that_can_be_written_is_found(tmp_path: Path) -> None:
    with ExitStack() as mapped:
        for name, (flags, protection) in _MAPPINGS.items():
            with (tmp_path / name).open("w+b") as file:
                file.truncate(1)
                mapped.enter_context(mmap.mmap(file.fileno(), 0, flags, protection))
        files = [Path(processes.link(link)) for link in processes.shared_mappings(Path("/proc/self"))]
    assert sorted(file.name for file in files if file.parent == tmp_path) == ["only written", "written", "written too"]


async def test_callers_share_a_search_but_none_that_began_before_their_call():
    begun, running, may_end = [], asyncio.Event(), asyncio.Event()

    @processes.SharedSearch
    async def search():
        begun.append(None)
        running.set()
        await may_end.wait()
        return len(begun)

    early = [asyncio.create_task(search()) for _ in range(3)]
    await running.wait()
    late = [asyncio.create_task(search()) for _ in range(3)]
    await asyncio.sleep(0)
    early.pop().cancel()  # the others still get their result
    late.pop(0).cancel()
    may_end.set()
    assert await asyncio.gather(*early, *late) == [1, 1, 2, 2]


async def test_a_search_that_failed_is_made_again():
    search = processes.SharedSearch(mock.AsyncMock(side_effect=[OSError("no"), "found"]))
    with pytest.raises(OSError, match="no"):
        await search()
    assert await search() == "found"
