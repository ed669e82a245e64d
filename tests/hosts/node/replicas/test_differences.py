"""A host saves its version of each block whose difference lasts."""

import contextlib
import os
from unittest.mock import AsyncMock

import pytest

from volstore.hosts.node.replicas import differences, probes


def differ(*blocks):
    return "".join(f"block drbd7800: Out of sync: start={8 * block}, size=8 (sectors)\n" for block in blocks)


@pytest.fixture
def saved(tmp_path, monkeypatch):
    """Runs a comparison of a disk in which each block is filled with its number, and returns the saved files."""
    (tmp_path / "disk").write_bytes(b"".join(bytes([number]) * 4096 for number in range(8)))
    monkeypatch.setattr(probes.children, "ask_child", AsyncMock(side_effect=lambda ask, **how: ask()))
    monkeypatch.setattr(probes, "_below", lambda minor, kind: (str(tmp_path / "disk"), None))
    monkeypatch.setattr(probes, "sync_file_system", lambda path: None)
    monkeypatch.setattr(os, "O_DIRECT", 0)
    monkeypatch.setattr(differences, "LOOK_SECONDS", 0)

    async def run(*messages):
        left, host = list(messages), probes.Probes()
        host.messages = lambda minor: contextlib.nullcontext(lambda: left.pop(0))
        await differences.save(host, 7800, tmp_path / "saved/copy", lambda: len(left) > 1)
        files = list(tmp_path.glob("saved/copy/*"))
        assert not [path for path in (*files, *tmp_path.glob("saved/*")) if path.stat().st_mode & 0o077]
        return {path.name: path.read_bytes() for path in files}

    return run


async def test_a_block_is_saved_if_it_differs_three_times_even_in_the_last_moment(saved):
    assert await saved(differ(1, 3, 5), differ(2, 3, 5), differ(3, 4)) == {"12288": b"\3" * 4096}


async def test_a_later_comparison_keeps_what_was_saved_and_stays_within_the_limit(saved, monkeypatch):
    monkeypatch.setattr(differences, "MOST_BLOCKS", 2)
    await saved(differ(5) * 3)
    assert (await saved(differ(1, 2, 3) * 3, "")).keys() == {"20480", "4096"}
