"""Keeps the rows of schedules in step with volumes, classes and operations. It runs after each command."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from volstore.core.classes.rows import Schedule, VolumeClass
from volstore.core.classes.use import class_of, volumes_of
from volstore.core.events import Event, VolumeChanged
from volstore.core.lifecycle.rows import VolumeOperation
from volstore.core.schedules.rows import OFF, VolumeSchedule
from volstore.core.schedules.running import ended, store
from volstore.core.state import State
from volstore.core.store.rows import RowChanged
from volstore.core.volumes.rows import Volume


def follow(state: State, events: Iterable[Event]) -> None:
    for event in events:
        match event:
            case VolumeChanged(old=None, new=Volume() as volume):
                as_class(state, volume, at_once=False)
            case VolumeChanged(old=Volume() as volume, new=None):
                _drop(state, volume)
            case RowChanged(old=VolumeClass() as old, new=VolumeClass() as new) if old.schedule != new.schedule:
                for volume in volumes_of(state, new.name):
                    row = state.schedules.of(volume.namespace, volume.id)
                    if row is None or row.class_name:
                        as_class(state, volume)
            case RowChanged(new=VolumeOperation() as operation) if operation.ended:
                row = state.schedules.of(operation.namespace, operation.volume_id)
                if row is not None and operation.id in (row.taking, row.dropping):
                    ended(state, row, operation)


def follow_restore(state: State) -> None:
    """A restore has ended every operation, and the backup may not know how."""
    for row in list(state.schedules):
        if row.taking or row.dropping:
            store(state, replace(row, taking="", dropping="", pruned_to=None))


def as_class(state: State, volume: Volume, *, at_once: bool = True) -> None:
    """Give the volume the schedule of its class, or none."""
    its = class_of(state, volume)
    if its is None or its.schedule is None:
        _drop(state, volume)
    else:
        give(state, volume, its.schedule, its.name, at_once=at_once)


def give(state: State, volume: Volume, schedule: Schedule, class_name: str = "", *, at_once: bool = True) -> None:
    """A schedule that runs already goes on from its last snapshot, so that to set it again takes none."""
    old, now = state.schedules.of(volume.namespace, volume.id), state.log_time
    if old is None:
        due = now if at_once else now + schedule.every
        row = VolumeSchedule(
            namespace=volume.namespace,
            volume_id=volume.id,
            schedule=schedule,
            due=due,
            begun=now,
            create_index=state.index,
        )
    elif (old.schedule, old.class_name) == (schedule, class_name):
        return
    elif OFF in (old.schedule, schedule):
        row = replace(old, schedule=schedule, due=now, pruned_to=None, error="", pruning_error="")
    else:
        due = old.begun + schedule.every
        row = replace(old, schedule=schedule, due=min(due, old.due) if old.error or old.due <= now else due)
    store(state, replace(row, class_name=class_name))


def _drop(state: State, volume: Volume) -> None:
    if (row := state.schedules.of(volume.namespace, volume.id)) is not None:
        state.schedules.delete(row.id, state.index)
