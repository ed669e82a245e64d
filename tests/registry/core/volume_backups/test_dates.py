"""Backups begin by the date, and old backups are thinned by their dates."""

from datetime import UTC, datetime

import pytest

from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.protocol.backup_options import Thinning
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups import expiry, schedules
from volstore.registry.core.volume_backups.commands import RunBackups, TuneBackups
from volstore.registry.core.volume_backups.rows import Repository, Saved
from volstore.registry.core.volume_backups.settings import DAY

HOUR = DAY // 24


@pytest.mark.parametrize(("level", "made"), [(11, 0), (LEVEL, 1)])
def test_missed_nights_are_made_up_once(level, made):
    fleet = SavingFleet(level=level)
    fleet.create()
    fleet.set_up()
    fleet.clock += 3 * DAY
    for _ in range(3):
        fleet.done(RunBackups())
        fleet.work()
    assert len(fleet.listed()) == made


def test_downtime_does_not_shift_the_time_of_day(fleet):
    night = fleet.clock - fleet.clock % DAY + DAY + 2 * HOUR
    for date in (night, night + DAY):
        state = fleet.restored().state
        assert [schedules.is_due_by_date(state, when) for when in (date - 1, date)] == [False, True]
        fleet.clock = date + 8 * HOUR
        fleet.done(RunBackups())
        fleet.work()


def left_after(days, thinning, *, log_step=DAY, inconsistent=()):
    """Make a backup each night from 1 January 2026 on, and prune with a `keep` of one step. Returns what stays."""
    same = {"volume": "v", "volume_class": "", "capacity": 0, "backup_pause": "", "size": 1, "files": 1}
    backups = []
    for day in range(days):
        time = 1_767_232_800 + day * 86400
        id = f"{datetime.fromtimestamp(time, UTC):%m-%d}"
        backups.append(Saved(id=id, time=time, listed_at=day * log_step, consistent=id not in inconsistent, **same))
        row = Repository(namespace="default", folder="v", volume_id="v", edition=1, backups=tuple(backups))
        for saved in expiry.expired(row, log_step, thinning):
            backups.remove(saved)
    return " ".join(saved.id for saved in backups)


def test_thinning_keeps_the_last_consistent_backup_of_each_period():
    left = left_after(135, Thinning(4, 3, 4), inconsistent={"03-31"})
    assert left == "02-28 03-30 04-30 05-03 05-10 05-12 05-13 05-14 05-15"


def test_a_clock_that_races_uses_up_no_months():
    assert left_after(100, Thinning(monthly=2), log_step=1).startswith("01-31 02-28 03-31")


def test_a_prune_follows_the_thinning(fleet):
    fleet.done(TuneBackups("default", every=HOUR, keep=HOUR, thinning="2 monthly"))
    fleet.save("january")
    fleet.place.made += 31 * 86400
    fleet.write("february")
    fleet.live(6 * 3600)
    assert fleet.saved_contents() == ["january", *["february"] * 3]
