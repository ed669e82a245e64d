"""The leader saves backups by itself, each when it is due, and says why it can't."""

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import structlog
from structlog.testing import capture_logs

from cluster.sealing import Keyring
from tests.process.agents import until
from tests.registry.backup.helpers import OWNER, backup, save
from tests.registry.backup.storage import bucket
from volstore.registry.backup.archive import pack, unpack
from volstore.registry.backup.destinations import destination_at
from volstore.registry.backup.sealed import BackupKeys
from volstore.registry.server.leader import scheduled_backups
from volstore.registry.server.leader.scheduled_backups import ScheduledBackups

BACKUP = backup(0)
_META, _STATE = BackupKeys(Keyring([bytes(32)])).seal(unpack(BACKUP)[0], [b"state"])
SEALED = pack(_META, [_STATE])
CAN_NOT_REMOVE = """
import pathlib, sys
from volstore.registry.backup import deposit
unlink = pathlib.Path.unlink
def refuse(path, missing_ok=False):
    if path.name.startswith("volstore-"):
        raise PermissionError(13, "Permission denied")
    unlink(path, missing_ok)
pathlib.Path.unlink = refuse
sys.argv = sys.argv[sys.argv.index(deposit.__name__) :]
sys.exit(deposit.main())
"""


@pytest.fixture(autouse=True)
def fast(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduled_backups, "LOOK_EVERY", 0.01)


@asynccontextmanager
async def running(
    to: str,
    every: float,
    leads: Callable[[], bool] = lambda: True,
    saved: Callable[[], None] = lambda: None,
    seals: Callable[[], bool] = lambda: False,
) -> AsyncIterator[ScheduledBackups]:
    async def note() -> None:
        saved()

    async def made() -> bytes:
        return SEALED if seals() else BACKUP

    backups = ScheduledBackups(to, every, 3600.0, leads=leads, make=made, saved=note, owner=lambda: OWNER, seals=seals)
    work = asyncio.create_task(backups.run())
    yield backups
    work.cancel()
    await asyncio.gather(work, return_exceptions=True)


@pytest.mark.slow
async def test_a_leader_saves_what_is_due_and_the_next_one_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    with bucket(monkeypatch) as name:
        to = f"s3://{name}/volstore"
        there = destination_at(to)
        keys: list[str] = []
        async with running(to, 3600.0, seals=lambda: bool(keys)) as backups:
            await until(lambda: "unencrypted. Run `volstore keys create FILE`" in backups.view().fault)
            assert there.kept() == []
            keys.append("reloaded")
            await until(lambda: backups.view().last)
            assert backups.view().fault == ""
        (saved,) = there.kept()
        assert there.read(saved.name) == SEALED
        async with running(to, 3600.0, seals=lambda: True) as backups:
            await until(lambda: backups.view().last)
            assert backups.view().last == saved.date
        assert there.kept() == [saved]


async def test_backups_come_again_and_again(tmp_path: Path) -> None:
    async with running(str(tmp_path), 0.1):
        await until(lambda: len(destination_at(str(tmp_path)).kept()) > 1)


async def test_a_node_that_does_not_lead_saves_nothing(tmp_path: Path) -> None:
    asked: list[float] = []

    def leads() -> bool:
        asked.append(time.time())
        return False

    async with running(str(tmp_path), 0.1, leads):
        await until(lambda: len(asked) > 5)
    assert destination_at(str(tmp_path)).kept() == []


async def test_a_failure_is_told_until_it_is_over(tmp_path: Path) -> None:
    to = tmp_path / "shared"
    saved: list[float] = []
    async with running(str(to), 0.1, saved=lambda: saved.append(time.time())) as backups:
        await until(lambda: backups.view().fault)
        assert backups.view().fault == f"{to} is no folder"
        assert saved == []
        to.mkdir()
        await until(lambda: backups.view().last and not backups.view().fault)
        assert saved


async def test_old_backups_that_stay_are_no_reason_to_save_more(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduled_backups, "TRY_AGAIN", 0.01)
    immovable, *_ = [tmp_path / save(destination_at(str(tmp_path)), day) for day in range(3)]
    python = tmp_path / "python"  # root may remove anything, so the process is made to fail at that
    python.write_text(f"#!{sys.executable}\n{CAN_NOT_REMOVE}")
    python.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(python))
    looks: list[float] = []
    saved: list[float] = []

    def leads() -> bool:
        looks.append(time.time())
        return True

    async with running(str(tmp_path), 3600.0, leads, lambda: saved.append(time.time())) as backups:
        await until(lambda: backups.view().fault)
        assert backups.view().fault.startswith(f"older ones can't be removed: Error removing {immovable}")
        looks.clear()
        await until(lambda: len(looks) > 10)
    assert len(saved) == 1


async def test_where_no_process_can_be_started_the_next_try_makes_up_for_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(sys, "executable", str(tmp_path / "none"))
        async with running(str(tmp_path), 0.1) as backups:
            await until(lambda: backups.view().fault)
            assert "no process can be started for it: No such file" in backups.view().fault
            patch.undo()
            await until(lambda: backups.view().last and not backups.view().fault)


async def test_each_removal_is_logged_and_foreign_backups_are_a_problem_until_they_are_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduled_backups, "TRY_AGAIN", 0.01)
    there = destination_at(str(tmp_path))
    foreign, own = save(there, -9, origin=7), [save(there, day) for day in range(4)]
    with capture_logs() as logged:
        monkeypatch.setattr(scheduled_backups, "_log", structlog.get_logger())
        saved: list[bool] = []
        async with running(str(tmp_path), 3600.0, saved=lambda: saved.append(True)) as backups:
            await until(lambda: saved)
            assert there.address(foreign) in backups.view().problems[0]
            there.remove(foreign)
            await until(lambda: not backups.view().problems)
    removed = sorted(line["backup"] for line in logged if line["event"] == "backup_removed")
    assert removed == [there.address(name) for name in own[:2]]
    assert [line["event"] for line in logged].count("backups_need_attention") == 1
