"""A host follows its work and its kernel, and keeps the servers informed. The time is virtual."""

import asyncio
import dataclasses
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas import scripted
from tests.hosts.node.replicas.scripted import KEY, MINOR, STANDBY, STOPPED, ScriptedHost, orders, replica
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.hosts.node.replicas import checks, copies
from volstore.hosts.node.replicas.probes import Counters
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.copy_checks import CheckOrders
from volstore.protocol.replica_notes import CLOSED, SERVING
from volstore.protocol.replicas import STUCK, UNLISTED, RetiredCopy
from volstore.protocol.work import Work

IDLE = orders(wanted=False)
RETIRED = RetiredCopy(plugin_id=KEY.plugin_id, external_id=KEY.external_id, copy_id="own")


class WatchedHost(ScriptedHost):
    """A standby whose node agent has just restarted. `reports` are those that have reached the servers."""

    def __init__(self, folder):
        super().__init__(folder, IDLE, STANDBY, state=SERVING)
        self.pairs.store(KEY, IDLE.pair)
        self.reports, self.hurry, self.written, self.after = [], Mock(), 0, {"down": STOPPED}
        surroundings = dataclasses.replace(self.rounds._host, shuts_down=AsyncMock(return_value=False))
        self.copies, self.loop = copies.Copies(surroundings, self.hurry), asyncio.get_running_loop()

    def wait(self, seconds):
        self.loop.scheduler.run(self.loop.time() + seconds)

    def get_work(self, *replicas, **more):
        self.loop.create_task(self.copies.take_work(Work(index=1, replicas=list(replicas), **more), 0))
        self.wait(2)

    @property
    def reported(self):
        (copy,) = self.reports[-1].copies
        return copy

    def _did(self, *words):
        assert len(self.deeds) < 100, "the rounds repeat a step without a pause"
        super()._did(*words)

    async def report(self, report):
        if self.silence is not None:
            raise RegistryUnavailable("no server answers")
        self.reports.append(report)

    async def report_checks(self, reported):
        return {"own": reported[0].mark}

    async def raise_marks(self, some):
        self.mark += 1
        return [self.mark]

    async def unreadable(self, minors):
        return []

    def counters(self):
        return {MINOR: Counters(self.written)}


@pytest.fixture
def host(tmp_path, monkeypatch):
    async def run():
        hosts.append(WatchedHost(tmp_path))
        await hosts[0].copies.run()

    monkeypatch.setattr("os.fsync", lambda descriptor: None)
    scheduler, errors, hosts = Scheduler(), [], []
    scheduler.busy = lambda: pytest.fail("the rounds never come to rest")
    running = NodeLoop(scheduler, failed=errors.append).create_task(run())
    scheduler.run(1)
    yield hosts[0]
    running.cancel()
    scheduler.run(scheduler.now)
    assert (running.cancelled(), errors) == (True, [])


def test_a_freeze_is_noted_before_any_server_has_answered_and_nothing_else_is_done(host):
    host.seen = scripted.FROZEN
    host.wait(copies.CUT_OFF_SECONDS - 1)
    assert (host.state, host.rounds.note.frozen, host.rounds.note.cut_off) == (CLOSED, True, False)
    host.wait(3)
    assert (host.rounds.note.cut_off, host.deeds, host.reports, host.hurry.call_count) == (True, [], [], 1)


def test_a_change_of_the_device_is_acted_on_and_reported_until_a_server_has_heard_it(host):
    host.get_work(replica(IDLE))
    assert (host.reported.connected, "connect" in host.deeds) == (True, False)
    host.seen, host.silence, host.after["connect"] = scripted.LONE, 1, scripted.SEEKING
    host.wait(0.25)
    assert "connect" in host.deeds
    host.wait(3)
    host.silence = None
    host.wait(1)
    assert not host.reported.connected


def test_new_work_makes_a_quiet_host_watch_its_kernel_closely_again(host):
    host.wait(copies.ALERT_SECONDS + 1.5)
    host.get_work()
    for seen in (scripted.FROZEN, STANDBY):
        host.seen = seen
        host.wait(2 * copies.LOOK_SECONDS)
        assert host.rounds.note.frozen == seen.frozen


def test_a_report_is_repeated_only_if_the_servers_may_have_lost_it(host):
    for restored_index, reports in ((0, 1), (0, 1), (7, 2), (7, 2)):
        host.get_work(replica(IDLE), restored_index=restored_index)
        assert len(host.reports) == reports
    host.wait(copies.STUCK_SECONDS + 1)
    assert (len(host.reports), host.reported.fault, host.hurry.call_count) == (3, "", 1)


def test_a_copy_is_stopped_and_erased_only_when_the_work_says_each(host):
    host.get_work()
    assert (host.deeds, host.reported.fault) == ([], UNLISTED)
    host.get_work(retired_copies=[RETIRED])
    assert (host.deeds[-1], host.reports[-1].erased) == ("down", [])
    host.get_work(retired_copies=[replace(RETIRED, erase=True)])
    assert (host.deeds[-1], host.reports[-1].erased, host.reports[-1].copies) == ("RemoveCopy", ["own"], [])
    host.get_work()
    assert host.reports[-1].erased == []


@pytest.mark.parametrize(("error", "faults"), [("", [UNLISTED]), ("NOT_FOUND", [])])
def test_an_unlisted_copy_is_reported_for_as_long_as_it_has_data(host, error, faults):
    host.seen, host.plugin_error = STOPPED, error
    host.get_work()
    assert [copy.fault for copy in host.reports[-1].copies] == faults


def test_rounds_that_keep_failing_are_reported_as_stuck_until_one_succeeds(host):
    host.get_work(replica(orders(wanted=False, epoch=1)))
    assert host.reported.fault == ""
    host.wait(copies.STUCK_SECONDS + 10)
    assert (host.reported.fault, "an older state" in host.reported.detail, host.deeds) == (STUCK, True, [])
    host.get_work(replica(IDLE))
    assert host.reported.fault == ""


def test_a_copy_takes_its_devices_number_only_once_that_is_free(host):
    host.notes.remove(KEY.external_id)
    host.get_work(replica(IDLE))
    assert (host.rounds.note, host.deeds) == (None, [])
    host.seen, host.silence = STOPPED, 1
    host.wait(10)
    assert (host.rounds.note.minor, host.state) == (MINOR, CLOSED)


def test_the_first_write_to_an_idle_copy_raises_its_mark_within_a_second(host):
    host.get_work(replica(IDLE, CheckOrders()))
    host.wait(4 * checks.TICK_SECONDS - 2)
    idle, host.written = host.mark, 4
    host.wait(1)
    assert host.mark == idle + 1
