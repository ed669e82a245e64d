"""Helpers that the tests of snapshot schedules share."""

from tests.registry.core.machine import SECOND
from volstore.registry.core.classes.rows import Schedule
from volstore.registry.core.schedules.commands import SetSchedule


def minutes(every, keep):
    return Schedule(every * 60 * SECOND, keep * 60 * SECOND)


def schedule(storage, wanted, id="db"):
    storage.done(SetSchedule("default", id, wanted))


def taken(storage, id="db"):
    """The minutes at which the scheduled snapshots that exist were taken."""
    return [(one.taken_at - storage.began) // SECOND // 60 for one in storage.snapshots(id) if one.scheduled]
