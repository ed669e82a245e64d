"""Warns of a schedule whose snapshots are all inconsistent. Nobody watches a schedule, so its user would otherwise
learn of that only on the day of a revert."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from volstore.core.lifecycle.disks import lives
from volstore.core.lifecycle.rows import is_inconsistent
from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.problem import IN_TEXT, NOTICE, Problem, declare
from volstore.core.schedules.rows import OFF, VolumeSchedule
from volstore.core.state import State

SNAPSHOTS_INCONSISTENT = declare(
    "snapshots-inconsistent",
    NOTICE,
    "The last three snapshots of a schedule are inconsistent.",
    IN_TEXT,
    is_warning=True,
)
_IN_A_ROW = 3


def of_inconsistent_schedules(state: State, rows: Iterable[VolumeSchedule | None]) -> Iterator[Problem]:
    for row in rows:
        if row is None or row.schedule == OFF:
            continue
        newest_first = reversed(state.lifecycle.snapshots_of(row.namespace, row.volume_id))
        own = (snapshot for snapshot in newest_first if snapshot.scheduled and lives.has_source(state, snapshot))
        if sum(map(is_inconsistent, islice(own, _IN_A_ROW))) == _IN_A_ROW:
            name = row.volume_id if row.namespace == DEFAULT_NAMESPACE else row.id
            text = (
                f"the last {_IN_A_ROW} scheduled snapshots of volume {name} are inconsistent, because its files "
                "changed during each copy: a database in them may be damaged. Keep the volume in an LVM thin pool, "
                "or rely on its backups, which pause the writers: see `volstore volume backup schedule --help`"
            )
            yield Problem(SNAPSHOTS_INCONSISTENT, text, "", "", row.namespace, row.volume_id)
