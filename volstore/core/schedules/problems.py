"""The problems of schedules, for health."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from volstore.core.lifecycle.problems import Found
from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.schedules.rows import VolumeSchedule
from volstore.core.schedules.running import trouble
from volstore.core.state import State

SCHEDULE_FAILS = "schedule-fails"


def of_schedules(state: State, rows: Iterable[VolumeSchedule | None]) -> Iterator[Found]:
    for row in rows:
        if row is not None and (why := trouble(state, row)):
            name = row.volume_id if row.namespace == DEFAULT_NAMESPACE else row.id
            yield SCHEDULE_FAILS, f"the schedule of volume {name}: {why}", "", "", row.namespace, row.volume_id
