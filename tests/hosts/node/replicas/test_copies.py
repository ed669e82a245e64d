"""What a host reports about its copies, and about the storage below them."""

import asyncio
import dataclasses
import errno
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from tests.hosts.node.replicas.scripted import FROZEN, KEY, MINOR, SIZE, STANDBY, STOPPED, TARGET, ScriptedHost, orders
from volstore.common.retry import Backoff
from volstore.hosts.csi.calls import CallFailed
from volstore.hosts.node.replicas import backing, copies, probes
from volstore.protocol.replica_notes import CLOSED, SERVING
from volstore.protocol.replicas import DISK_FAILED, DISK_LOST, NEEDS_RESET, SPLIT_BRAIN, STUCK


def started(folder, seen=STANDBY):
    host = ScriptedHost(folder, orders(), seen, state=SERVING)
    part = copies.Copies(host.rounds._host, None)
    part._copies[KEY, "own"] = host.rounds, None
    return host, part


@pytest.mark.parametrize(
    ("seen", "told"),
    [
        (STANDBY, (True, "UpToDate", False, None)),
        (TARGET, (True, "Inconsistent", False, 0)),
        (FROZEN, (False, "UpToDate", True, None)),
        (STOPPED, (False, "Diskless", False, None)),
    ],
)
async def test_a_report_has_the_state_of_the_hosts_own_copy(tmp_path, seen, told):
    _, part = started(tmp_path, seen)
    (copy,) = part._report().copies
    assert (copy.connected, copy.disk, copy.frozen, copy.percent) == told
    assert (copy.copy_id, copy.size, copy.fault, part._report().erased) == ("own", SIZE, "", [])


async def test_each_fault_is_reported_and_the_gravest_goes_first(tmp_path):
    host, part = started(tmp_path)
    host.rounds.busy_since = asyncio.get_running_loop().time() - 2 * copies.STUCK_SECONDS
    assert part._report().copies[0].fault == STUCK
    host.split_brain_mark(MINOR).touch()
    assert part._report().copies[0].fault == SPLIT_BRAIN
    host.rounds.backing.fault = DISK_LOST
    assert part._report().copies[0].fault == DISK_LOST
    host.rounds.needs_reset = True
    assert part._report().copies[0].fault == NEEDS_RESET


async def test_a_freeze_closes_the_disk_at_once_and_only_a_long_freeze_means_cut_off(tmp_path):
    host, part = started(tmp_path)
    for now, frozen, cut_off in ((0, True, False), (10, True, True), (11, False, False), (12, True, False)):
        part._follow_freeze(host.rounds, MINOR, frozen, now)
        assert (host.state, host.rounds.note.frozen, host.rounds.note.cut_off) == (CLOSED, frozen, cut_off)


async def test_the_rounds_hear_of_an_idle_disk_that_gives_errors(tmp_path, monkeypatch):
    monkeypatch.setattr(copies, "DISK_CHECK_SECONDS", 0)
    host, part = started(tmp_path)
    host.unreadable = AsyncMock(side_effect=[OSError("it hangs"), [MINOR]])
    host.rounds.news.clear()
    with pytest.raises(StopAsyncIteration):
        await part._keep_checking_disks()
    assert (host.rounds.disk_gives_errors, host.rounds.news.is_set()) == (True, True)


@pytest.mark.parametrize("shuts_down", [True, False])
async def test_the_devices_outlast_the_node_agent_unless_the_host_shuts_down(tmp_path, monkeypatch, shuts_down):
    host, part = started(tmp_path)
    part._host = dataclasses.replace(part._host, shuts_down=AsyncMock(return_value=shuts_down))
    part._watch, host.rounds.stop_device = lambda: asyncio.sleep(0), AsyncMock()
    part._keep_reporting = part._keep_checking_disks = duty = AsyncMock()
    monkeypatch.setattr(copies.Checks, "run", duty)
    await part.run()
    assert (duty.await_count, host.rounds.stop_device.await_count) == (3, shuts_down)


def test_a_bind_of_the_device_counts_as_a_mount(tmp_path):
    table = [SimpleNamespace(device="147:7800", root="/"), SimpleNamespace(device="0:5", root="/drbd7801")]
    registry = SimpleNamespace(identity=SimpleNamespace(id="a"))
    host = copies.surroundings(registry, Mock(table=lambda: table), tmp_path, tmp_path / "socket")
    assert [host.is_mounted(minor) for minor in (7800, 7801, 7802)] == [True, True, False]


@pytest.mark.parametrize(
    ("call", "code", "fault"),
    [
        ("provide", "NOT_FOUND", DISK_LOST),
        ("provide", "FAILED_PRECONDITION", DISK_FAILED),
        ("provide", "INTERNAL", STUCK),
        ("provide", "UNAVAILABLE", ""),
        ("format", "NOT_FOUND", STUCK),
        ("remove", "NOT_FOUND", STUCK),
    ],
)
async def test_a_failed_call_has_done_nothing_and_only_a_missing_copy_is_lost(monkeypatch, call, code, fault):
    monkeypatch.setattr(backing, "RETRY", Backoff(0, 0))
    plugin = AsyncMock(side_effect=[CallFailed(call, code, "no"), {"data_device": "data", "meta_device": "meta"}])
    below = backing.Backing(KEY, "own", plugin, lambda: None)
    below.tasks = SimpleNamespace(start=(begun := []).append)
    given = {"pool": "vg0", "size": SIZE, "may_create": False} if call == "provide" else {}
    result = ("data", "meta") if call == "provide" else True
    for expected in ((fault, False), ("", result)):
        for _ in range(2):
            getattr(below, call)(**given)
        assert len(begun) == 1, "one call runs at a time"
        await begun.pop()
        assert (below.fault, below.devices or below.is_formatted or below.is_removed) == expected


@pytest.mark.parametrize("bad", [0, 8192, 2**21 - 4096, 2**21])
def test_a_read_below_drbd_names_the_very_block_that_is_bad(monkeypatch, bad):
    def read(disk, buffers, offset):
        if offset <= bad < offset + len(buffers[0]):
            raise OSError(errno.EIO, "bad sector")

    monkeypatch.setattr(os, "preadv", read)
    assert probes._first_bad_byte(-1, 0, 2**21, 2**20) == (bad if bad < 2**21 else None)


def test_another_error_is_no_bad_block():
    with pytest.raises(OSError, match="Bad file descriptor"):
        probes._first_bad_byte(-1, 0, 4096, 4096)


def test_a_mark_goes_to_the_metadata_and_never_to_the_data(tmp_path, monkeypatch):
    monkeypatch.setattr(probes, "Path", lambda path: tmp_path)
    for kind in ("copy", "meta"):
        with pytest.raises(OSError, match="has no disk"):
            probes.Probes().metadata_of(MINOR)
        (tmp_path / kind / "dm").mkdir(parents=True)
        (tmp_path / kind / "dm/name").write_text(f"volstore_meta_group-volstore_{kind}_0a\n")
    assert probes.Probes().metadata_of(MINOR) == "/dev/mapper/volstore_meta_group-volstore_meta_0a"
