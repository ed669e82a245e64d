"""The row of a volume that has a schedule, and its table."""

from __future__ import annotations

from itertools import islice, takewhile

from volstore.core.classes.rows import Schedule
from volstore.core.store.frozen import Frozen
from volstore.core.store.rows import Note, Rows
from volstore.core.store.tables import Ordered
from volstore.core.store.tombstones import Tombstones

SCHEDULE = "snapshot_schedule"
"""The kind in tombstones and events."""
OFF = Schedule()


class VolumeSchedule(Frozen, frozen=True, kw_only=True):
    """A volume's own schedule, which may be OFF, or a copy of that of the class `class_name`."""

    namespace: str
    volume_id: str
    schedule: Schedule
    class_name: str = ""
    due: int
    """The log time of the next snapshot."""
    begun: int
    """The log time at which the last one was begun, or else the schedule."""
    last_date: int = 0
    """When the last good snapshot was done, in nanoseconds since 1970."""
    taking: str = ""
    dropping: str = ""
    """The operations that run. A schedule has one of each kind at a time."""
    pruned_to: int | None = None
    """While it prunes: the `create_index` of the last snapshot that it has tried to delete."""
    error: str = ""
    """Why the last snapshot failed."""
    pruning_error: str = ""
    """Why a deletion of the last pruning failed."""
    create_index: int = 0
    modify_index: int = 0

    @property
    def id(self) -> str:
        return schedule_id(self.namespace, self.volume_id)

    @property
    def wakes(self) -> int | None:
        """The log time from which it has something to do; None while it is off, or waits for an operation."""
        if self.schedule == OFF:
            return None
        return 0 if self.prunes else None if self.taking else self.due

    @property
    def prunes(self) -> bool:
        """Whether it can try the next deletion."""
        return self.pruned_to is not None and not self.dropping


def schedule_id(namespace: str, volume_id: str) -> str:
    return f"{namespace}/{volume_id}"


class Schedules(Rows[VolumeSchedule]):
    """With an index by the time at which they wake."""

    __slots__ = ("_waking",)

    def __init__(self, tombstones: Tombstones, note: Note) -> None:
        super().__init__(SCHEDULE, "schedules", VolumeSchedule, lambda row: row.id, tombstones, note)
        self._waking: Ordered[tuple[int, str]] = Ordered()

    def of(self, namespace: str, volume_id: str) -> VolumeSchedule | None:
        return self.get(schedule_id(namespace, volume_id))

    def next_due(self) -> int | None:
        return next((wakes for wakes, _ in self._waking), None)

    def due(self, log_time: int, most: int) -> list[VolumeSchedule]:
        """Those that have something to do, the longest waiting first."""
        return [self.rows[id] for _, id in islice(takewhile(lambda one: one[0] <= log_time, self._waking), most)]

    def remove(self, key: str) -> VolumeSchedule:
        old = super().remove(key)
        self._unindex(old)
        return old

    def _set(self, key: str, row: VolumeSchedule, frame: bytes) -> VolumeSchedule | None:
        old = super()._set(key, row, frame)
        if old is not None:
            self._unindex(old)
        if row.wakes is not None:
            self._waking.add((row.wakes, key))
        return old

    def _unindex(self, row: VolumeSchedule) -> None:
        if row.wakes is not None:
            self._waking.remove((row.wakes, row.id))
