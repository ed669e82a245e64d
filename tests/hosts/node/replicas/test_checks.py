"""A host does the job that the servers or a failed resync ask for, once, and reports its result."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import LONE, MINOR, STANDBY, STOPPED, ScriptedHost, orders, replica
from volstore.hosts.node.replicas import checks, differences, drbd
from volstore.hosts.node.replicas.comparing import Comparer
from volstore.hosts.node.replicas.probes import Counters
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.copy_checks import BadArea, CheckOrders
from volstore.protocol.replicas import UNPROVEN


class CheckedHost(ScriptedHost):
    def __init__(self, folder, monkeypatch):
        super().__init__(folder, orders(wanted=False), STANDBY)
        self.reports, self.checks = [], checks.Checks(self.rounds._host, lambda: [self.rounds])
        monkeypatch.setattr(checks, "RETRY_SECONDS", 0)
        monkeypatch.setattr(Comparer, "read_through", self.read_through)
        monkeypatch.setattr(Comparer, "differing_bytes", self.differing_bytes)
        self.savings = []
        monkeypatch.setattr(differences, "save", self.save)

    async def save(self, probes, minor, folder, is_running):
        self.savings.append(is_running)

    async def read_through(self, minor):
        self._did("read")

    async def differing_bytes(self, minor):
        await self.rounds.verify(0, 4096)
        return 4096

    async def raise_marks(self, copies):
        marks = [known + 1 for _, _, known in copies]
        self.mark = max(self.mark, *marks)
        return marks

    async def report_checks(self, reported):
        self.reports += reported
        return {"own": reported[0].mark}

    async def ticks(self, told, **roles):
        self.deeds = []
        self.rounds.tell(replica(orders(wanted=False, **roles), told))
        for _ in range(6):
            await self.checks._tick()
            await asyncio.sleep(0)
        return self.deeds


@pytest.fixture
async def host(tmp_path, monkeypatch):
    await (host := CheckedHost(tmp_path, monkeypatch)).round()
    return host


async def test_a_blank_copy_gets_no_mark_and_an_idle_copy_no_further_marks(host):
    await host.ticks(CheckOrders(), blank=True)
    await host.ticks(CheckOrders())
    assert [report.mark for report in host.reports] == [0, 1, 2]


async def test_a_copy_is_read_and_then_compared_only_while_it_is_in_step(host):
    assert (await host.ticks(CheckOrders(comparison=5)), host.reports[-1].read) == (["read"], 5)
    assert await host.ticks(CheckOrders(comparison=5, verify=True)) == ["verify"]
    assert (host.reports[-1].ended, host.reports[-1].differing) == (5, 4096)
    host.seen = LONE
    assert await host.ticks(CheckOrders(comparison=6, verify=True)) == ["read"]
    assert (host.reports[-1].ended, host.reports[-1].failure) == (6, "the copies aren't in step")


async def test_a_source_that_has_read_its_copy_tries_again(host):
    host.rounds.resyncs.must_read = True
    assert (await host.ticks(CheckOrders()), host.rounds.resyncs.must_read) == (["read"], False)


async def test_the_watch_over_a_long_resync_does_not_make_an_old_error_look_stuck(host):
    host.seen = replace(STANDBY, connection=drbd.SOURCE, peer_disk=drbd.INCONSISTENT)
    host.rounds.tell(replica(orders(other=UNPROVEN, wanted=False)))
    host.rounds.error, ended = "no server answers", asyncio.Event()
    host.rounds._ended = ended.set
    running = asyncio.create_task(host.rounds.run())
    await ended.wait()
    running.cancel()
    await asyncio.wait([running])
    assert (host.rounds.error, host.rounds.busy_since, host.rounds._sleep) == ("", None, 15)


async def test_the_mark_of_an_idle_copy_rises_when_the_copy_has_grown(host):
    await host.ticks(CheckOrders())
    host.rounds.backing.size += 2**40
    await host.ticks(CheckOrders())
    assert [report.mark for report in host.reports] == [1, 2, 3, 4]


async def test_the_servers_hear_of_a_bad_area_and_of_failed_resyncs(host):
    resyncs, area = host.rounds.resyncs, BadArea("data", 0, 4096)
    resyncs.failures, resyncs.stalled, resyncs.disk_failed = 2, True, True
    assert "read" in await host.ticks(CheckOrders(bad_area=area))
    report = host.reports[-1]
    assert (report.bad_area, report.failed_resyncs, report.stalled, report.disk_failed) == (area, 2, True, True)


async def test_each_write_raises_the_mark_again(host):
    for written, mark in ((4, 2), (4, 2), (8, 4)):
        host.counters = {MINOR: Counters(written)}.copy
        await host.ticks(CheckOrders())
        assert host.reports[-1].mark == mark


@pytest.mark.parametrize("witness", ["disk", "servers"])
async def test_a_running_copy_that_went_back_gets_a_round_at_once_and_reports_no_mark(host, witness):
    await host.ticks(CheckOrders())
    host.counters = {MINOR: Counters(4)}.copy
    if witness == "disk":
        host.raise_marks, host.report_checks = (
            AsyncMock(return_value=[1]),
            AsyncMock(side_effect=RegistryUnavailable("no server answers")),
        )
    else:
        host.report_checks = AsyncMock(return_value={"own": 9})
    host.rounds.news.clear()
    await host.ticks(CheckOrders())
    (report,) = host.report_checks.call_args.args[0]
    assert (host.rounds.news.is_set(), host.rounds.mark.went_back, report.mark) == (True, True, 0)


@pytest.mark.parametrize("is_attached_again", [False, True])
async def test_what_was_read_before_the_disk_failed_proves_nothing(host, monkeypatch, is_attached_again):
    reads = []

    async def read_through(comparer, minor):
        reads.append(asyncio.Event())
        await reads[-1].wait()

    monkeypatch.setattr(Comparer, "read_through", read_through)
    host.rounds.resyncs.must_read = True
    await host.ticks(CheckOrders())
    host.seen, host.after = STOPPED, {"attach": LONE}
    if is_attached_again:
        assert [await host.round() for _ in range(4)][-1][-1] == "attach"
    await host.ticks(CheckOrders())
    reads[0].set()
    await host.ticks(CheckOrders())
    assert (host.rounds.resyncs.must_read, len(reads)) == (True, 1 + is_attached_again)
    await host.checks._tasks.stop()


async def test_the_host_that_does_not_compare_saves_differences_too_for_as_long_as_the_comparison_runs(host):
    for comparison, running in ((0, []), (5, [True]), (5, [True]), (0, [False]), (6, [False, True])):
        await host.ticks(CheckOrders(comparison=comparison))
        assert [is_running() for is_running in host.savings] == running
    host.seen = STOPPED
    await host.ticks(CheckOrders(comparison=6))
    assert not host.savings[-1]()
