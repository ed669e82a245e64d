"""Keeps the rows of schedules in step with volumes, classes and operations. It runs after each command."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from volstore.core.classes.rows import VolumeClass
from volstore.core.classes.use import volumes_of
from volstore.core.events import Event, VolumeChanged
from volstore.core.lifecycle.rows import VolumeOperation
from volstore.core.schedules.giving import as_class, drop, store
from volstore.core.schedules.running import ended
from volstore.core.schedules.wording import own_schedule
from volstore.core.state import State
from volstore.core.store.rows import RowChanged
from volstore.core.volumes.rows import Volume


def follow(state: State, events: Iterable[Event]) -> None:
    for event in events:
        match event:
            case VolumeChanged(old=None, new=Volume() as volume):
                if own_schedule(state, volume.namespace, volume.id) is None:  # a restored volume may have its own
                    as_class(state, volume, at_once=False)
            case VolumeChanged(old=Volume() as volume, new=None):
                drop(state, volume)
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
