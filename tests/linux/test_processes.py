"""Old and new kernels tell alike which files a process writes through memory."""

from __future__ import annotations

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
