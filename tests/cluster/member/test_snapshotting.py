"""Snapshots that the disk doesn't take."""

from __future__ import annotations

import errno
from unittest.mock import patch

import pytest

from cluster.api import LogError
from cluster.storage.snapshots import SnapshotStore
from tests.cluster.member.group import Members, running
from tests.process.agents import until


@pytest.mark.parametrize("has_one", [False, True])
async def test_an_idle_member_tries_a_failed_snapshot_again(has_one: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(members: Members) -> None:
        await members.fill("s1", 1)
        snapshotting = members["s1"]._local.snapshotting
        if has_one:
            await snapshotting.write()
        with patch.object(SnapshotStore, "write", side_effect=OSError(errno.ENOSPC, "full")), pytest.raises(LogError):
            await snapshotting.compact()
        assert "full" in members["s1"].status().snapshot_fault
        monkeypatch.setattr("cluster.member.snapshots._WRITE_AGAIN", 0.01)
        await until(lambda: not members["s1"].status().snapshot_fault)
        assert snapshotting.snapshot_index == members["s1"].status().applied_index

    await running(Members(["s1"]), test)


async def test_without_trailing_entries_only_those_stay_that_a_member_lacks():
    async def test(members):
        await members.fill("s1", 5)
        await members.fill("s1", 5)
        log = members["s1"]
        lacked = log.status().applied_index
        with patch.object(log._local.snapshotting, "_needed_from", return_value=lacked - 1):
            assert await log.compact(trailing=False) >= log.status().first_index == lacked
        assert await log.compact(trailing=False) + 1 == log.status().first_index
        assert log.older_snapshots == 0

    await running(Members(["s1"]), test)
