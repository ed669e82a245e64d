"""Warns of a schedule whose snapshots fail, are late or are all inconsistent. Nobody watches a schedule, so its user
would otherwise learn of that only on the day of a revert."""

from collections.abc import Iterable, Iterator
from itertools import islice

from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.rows import SECOND, is_inconsistent
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.schedules.rows import OFF, VolumeSchedule
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.census import Sorting
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare

SNAPSHOTS_INCONSISTENT = declare(
    "snapshots-inconsistent",
    NOTICE,
    "The last three snapshots of a schedule are inconsistent.",
    IN_TEXT,
    is_warning=True,
)
_IN_A_ROW = 3
GRACE = 10 * SECOND
"""Health reports a snapshot as late once it has run for the schedule's period plus this margin."""
SCHEDULE_FAILS = declare(
    "schedule-fails",
    PROBLEM,
    "Scheduled snapshots fail or are late.",
    "Mend the cause, and the schedule goes on by itself.",
)


def _is_inconsistent(state: State, row: VolumeSchedule) -> bool:
    if row.schedule == OFF:
        return False
    newest_first = reversed(state.lifecycle.snapshots_of(row.namespace, row.volume_id))
    own = (snapshot for snapshot in newest_first if snapshot.scheduled and lives.has_source(state, snapshot))
    return sum(map(is_inconsistent, islice(own, _IN_A_ROW))) == _IN_A_ROW


def _is_doubtful(state: State, volume: Volume) -> bool | None:
    """Return True if the volume's schedule may have any problem. A snapshot that is being taken may be late."""
    row = state.schedules.of(volume.namespace, volume.id)
    if row is None:
        return None
    inconsistent = sum(map(is_inconsistent, state.lifecycle.snapshots_of(volume.namespace, volume.id)))
    return bool(row.taking or row.error or row.pruning_error) or inconsistent >= _IN_A_ROW or None


_DOUBTFUL = Sorting(_is_doubtful, lambda state: bool(state.schedules))


def doubtful_schedules(state: State) -> list[VolumeSchedule | None]:
    """Return the schedules that health must look at."""
    return [state.schedules.of(volume.namespace, volume.id) for volume in _DOUBTFUL.volumes(state)]


def of_inconsistent_schedules(state: State, rows: Iterable[VolumeSchedule | None]) -> Iterator[Problem]:
    for row in rows:
        if row is not None and _is_inconsistent(state, row):
            name = row.volume_id if row.namespace == DEFAULT_NAMESPACE else row.id
            text = (
                f"the last {_IN_A_ROW} scheduled snapshots of volume {name} are inconsistent, because its files "
                "changed during each copy: a database in them may be damaged. Keep the volume in an LVM thin pool, "
                "or rely on its backups, which pause the writers: see `volstore volume backup schedule --help`"
            )
            yield Problem(SNAPSHOTS_INCONSISTENT, text, "", "", row.namespace, row.volume_id)


def trouble(state: State, row: VolumeSchedule) -> str:
    """Say what is wrong with the schedule. The result is empty if nothing is wrong."""
    if row.schedule == OFF:
        return ""
    if row.taking and state.log_time - row.begun > row.schedule.every + GRACE:
        return f"its snapshot is late: operation {row.taking} has run for more than a period"
    return f"its last snapshot failed: {row.error}" if row.error else row.pruning_error


def of_schedules(state: State, rows: Iterable[VolumeSchedule | None]) -> Iterator[Problem]:
    for row in rows:
        if row is not None and (why := trouble(state, row)):
            name = row.volume_id if row.namespace == DEFAULT_NAMESPACE else row.id
            text = f"the snapshot schedule of volume {name} doesn't work: {why}"
            yield Problem(SCHEDULE_FAILS, text, "", "", row.namespace, row.volume_id)
