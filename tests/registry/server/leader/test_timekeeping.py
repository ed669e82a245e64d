"""A member moves log time before it proposes a token with a TTL, even if the member was far behind."""

import asyncio
from typing import cast

from tests.process.agents import until
from tests.registry.core.classes.storage import Storage
from tests.registry.core.machine import SECOND, Machine, grant_token
from volstore.registry.core.attachments.rows import AttemptResult
from volstore.registry.core.classes.rows import Schedule
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.commands import DECLARATIONS, Command
from volstore.registry.core.schedules.commands import SetSchedule
from volstore.registry.core.state import State
from volstore.registry.http.server.registry import Registry
from volstore.registry.server.leader.timekeeping import LogClock, Timekeeper


class Behind:
    """A member whose state is `before` until it catches up, and then the log's."""

    def __init__(self, before: Machine, log: Machine) -> None:
        self._log = log
        self.state: State = before.state
        self.submitted: list[Command] = []
        self.caught_up = 0

    async def barrier(self, *, stale: bool, deadline: float) -> None:
        assert not stale
        self.state = self._log.state
        self.caught_up += 1

    async def submit(self, command: Command, deadline: float) -> None:
        self.submitted.append(command)
        self._log.done(command)


def prepared(before: Machine, log: Machine, ttl: int) -> Behind:
    """What becomes of a member before it proposes a token."""
    member = Behind(before, log)
    clock = LogClock(lambda: 100.0, lambda: 0)  # it has just started
    command = grant_token("t", b"hash", "t", "management", ttl=ttl)
    asyncio.run(clock.prepare(command, cast(Registry, member), 0.0))
    return member


def test_a_member_that_does_not_know_that_time_is_measured_learns_it_first() -> None:
    log = Machine().measured()
    log.pass_(500)
    before = log.state.log_time
    member = prepared(Machine(), log, 3 * SECOND)
    assert member.submitted == [AdvanceTime(before, 1)]
    assert log.state.log_time == before + 1  # otherwise the others would go on measuring from long ago


def test_a_member_that_is_behind_measures_from_the_present_log_time() -> None:
    log = Machine().measured()
    before = log.restored()
    log.pass_(500)
    assert prepared(before, log, 3 * SECOND).submitted == [AdvanceTime(log.state.log_time - 1, 1)]


def test_nothing_is_measured_before_measured_time_began() -> None:
    member = prepared(Machine(), Machine(), 3 * SECOND)
    assert (member.caught_up, member.submitted) == (1, [])


def test_a_token_without_a_ttl_waits_for_nothing() -> None:
    assert prepared(Machine(), Machine().measured(), 0).caught_up == 0


def test_the_pause_after_every_kind_of_outcome_counts_from_now() -> None:
    kinds = [kind for kind in DECLARATIONS if issubclass(kind, AttemptResult)]
    assert len(kinds) >= 5
    for kind in kinds:
        fresh_time, command = DECLARATIONS[kind].fresh_time, kind("op", 1, "OK")
        assert (fresh_time(command, SECOND), fresh_time(command, SECOND + 1)) == (False, True)


async def test_each_leader_goes_on_with_a_schedule_where_the_last_one_stopped(monkeypatch) -> None:
    monkeypatch.setattr("volstore.registry.server.leader.timekeeping.LOOK_EVERY", 0.001)
    log, defects = Storage(), []
    log.put_class()
    log.create("db")
    log.done(SetSchedule("default", "db", Schedule(600 * SECOND, 6000 * SECOND)))
    began = log.state.log_time

    async def lead(to_second: int) -> None:
        def worked() -> int:
            log.work()
            return log.state.log_time

        # Each look finds that half a minute has passed, until the leader is lost.
        clock = LogClock(lambda: 0.0, lambda: 0)
        monkeypatch.setattr(LogClock, "elapsed", lambda _: 30 * SECOND * (worked() < began + to_second * SECOND))
        member = cast(Registry, Behind(log, log))
        keeper = Timekeeper(member, clock, term=lambda: 1, node_gc_threshold=1, failed=defects.append)
        keeper.leadership_changed()
        await until(lambda: worked() >= began + to_second * SECOND, what="log time passes")
        await keeper.stop()

    for to_second in (450, 630, 660, 1290):
        await lead(to_second)
    assert ([(one.taken_at - began) // SECOND for one in log.snapshots()], defects) == ([30, 600, 1200], [])
