"""A backup of the registry counts as saved only if it is whole and synced, and only then are older backups removed."""

import asyncio
import errno
import io
import json
import os
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from tests.registry.backup.helpers import BEGAN, DAY, OWNER, backup
from volstore.linux.mounts import mountinfo
from volstore.registry.backup import deposit
from volstore.registry.backup.destinations import DestinationError
from volstore.registry.health.servers.status import BackupSchedule
from volstore.registry.server.leader import scheduled_backups
from volstore.registry.server.leader.scheduled_backups import ScheduledBackups

*OLD, NEW = (f"volstore-20231114-{BEGAN + day * DAY}.snap" for day in range(6))
CONTENT = backup(5)
SAVING = f"--name={NEW}", f"--size={len(CONTENT)}"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs the program on a folder with five daily backups, and returns its exit code and the folder's files."""
    for day, name in enumerate(OLD):
        (tmp_path / name).write_bytes(backup(day))

    def run(*arguments, content=CONTENT):
        owner = f"--cluster={OWNER.cluster_id}", f"--origin={OWNER.origin}", f"--index={OWNER.reached}"
        monkeypatch.setattr(sys, "argv", ["deposit", str(tmp_path), *owner, *arguments])
        monkeypatch.setattr(sys, "stdin", Mock(buffer=io.BytesIO(content)))
        return deposit.main(), sorted(path.name for path in tmp_path.iterdir())

    return run


@pytest.mark.parametrize(("days", "removed"), [(0, 0), (4, 1), (1, 3)])
def test_backups_are_removed_only_after_the_time_to_keep_them(run, tmp_path, days, removed):
    assert run(*SAVING, f"--keep={days * DAY}") == (0, [*OLD[removed:], NEW])
    assert (tmp_path / NEW).read_bytes() == CONTENT


@pytest.mark.parametrize(("arguments", "newest"), [((), BEGAN + 4 * DAY), (("--origin=7",), 0), (("--cluster=c2",), 0)])
def test_a_look_removes_nothing_and_counts_only_the_clusters_own_backups(run, capsys, arguments, newest):
    assert run("--keep=1", *arguments) == (0, OLD)
    assert json.loads(capsys.readouterr().out)["newest"] == newest


@pytest.mark.parametrize("content", [b"", CONTENT[:-1], CONTENT + b"x"], ids=["empty", "short", "long"])
def test_a_backup_of_the_wrong_size_changes_nothing(run, content):
    assert run(*SAVING, "--keep=1", content=content) == (1, OLD)


def test_a_backup_that_cannot_be_synced_changes_nothing(run, monkeypatch):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    assert run(*SAVING, "--keep=1") == (1, OLD)


@pytest.mark.parametrize(("fs_type", "outcome"), [("ext4", (0, [*OLD, NEW])), ("nfs4", (1, OLD)), ("fuse.x", (1, OLD))])
def test_an_unencrypted_backup_goes_only_to_a_folder_on_this_machine(run, monkeypatch, fs_type, outcome):
    table = mountinfo.parse(f"1 0 0:1 / / rw - {fs_type} source rw\n".encode())
    monkeypatch.setattr(mountinfo, "read", lambda: table)
    assert run(*SAVING, "--unencrypted") == outcome
    assert run(*SAVING) == (0, [*OLD, NEW])


def schedule(monkeypatch, exit_code):
    """Return the leader's schedule, its callback for a saved backup, and the stand-in that starts its program."""
    start, saved = (
        AsyncMock(return_value=Mock(returncode=exit_code, communicate=AsyncMock(return_value=(b"", b"")))),
        AsyncMock(),
    )
    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    make = AsyncMock(return_value=CONTENT)
    return (
        ScheduledBackups(
            "/to", 60, DAY, leads=lambda: True, make=make, saved=saved, owner=lambda: OWNER, seals=lambda: False
        ),
        saved,
        start,
    )


async def test_the_leader_tells_the_program_whose_backups_to_keep_and_for_how_long(monkeypatch):
    backups, saved, start = schedule(monkeypatch, 0)
    await backups._save()
    told = {"--cluster=c1", f"--origin={OWNER.origin}", "--index=1000", f"--size={len(CONTENT)}", f"--keep={DAY}"}
    assert told <= set(start.call_args.args)
    start.return_value.communicate.assert_awaited_once_with(CONTENT)
    assert "--unencrypted" in start.call_args.args
    saved.assert_awaited_once()


@pytest.mark.parametrize("exit_code", [1, -9])
async def test_a_program_that_failed_or_was_killed_has_saved_nothing(monkeypatch, exit_code):
    backups, saved, _ = schedule(monkeypatch, exit_code)
    before = backups.view()
    with pytest.raises(DestinationError, match=f"exit code {exit_code}"):
        await backups._save()
    saved.assert_not_called()
    assert backups.view() == before


@pytest.mark.parametrize(
    ("leads", "age", "fails", "saved_at"),
    [
        (False, 0, False, []),
        (True, 400, False, [600, 1600]),
        (True, 5000, False, [100, 1100]),
        (True, -5000, False, [1000]),
        (True, 0, True, [1000, 1300, 1600, 1900]),
    ],
)
async def test_only_the_leader_saves_and_it_goes_on_from_the_newest_backup(monkeypatch, leads, age, fails, saved_at):
    pause, tried = AsyncMock(side_effect=[*range(19), asyncio.CancelledError]), []
    clock = Mock(time=lambda: 100 * pause.await_count)

    async def program(content):
        if content:
            tried.append(clock.time())
            if fails:
                raise DestinationError("it is full")
        return json.dumps({"newest": -age, "problems": ["one is unreadable"]})

    monkeypatch.setattr(scheduled_backups, "asyncio", Mock(sleep=pause, get_running_loop=lambda: clock))
    monkeypatch.setattr(scheduled_backups, "time", clock)
    backups = ScheduledBackups(
        "/to",
        1000,
        DAY,
        leads=lambda: leads,
        make=AsyncMock(return_value=CONTENT),
        saved=AsyncMock(),
        owner=lambda: OWNER,
        seals=lambda: False,
    )
    monkeypatch.setattr(backups, "_run", program)
    with pytest.raises(asyncio.CancelledError):
        await backups.run()
    last = None if not leads else -age if fails else saved_at[-1]
    assert tried == saved_at
    assert backups.view() == BackupSchedule(
        "/to", 1000, DAY, last, "it is full" * fails, ("one is unreadable",) * leads
    )
