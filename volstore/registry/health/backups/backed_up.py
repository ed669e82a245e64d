"""Counts the volumes that have a recent backup, and finds the oldest last backup, from the census of volumes."""

import math
from collections.abc import Collection, Iterator
from typing import NamedTuple

from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.rows import SECOND
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.queries import VolumeKeys
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.backups.problems import overdue_at
from volstore.registry.health.census import Sorting
from volstore.registry.health.safety import has_recent_backup, last_reliable, recent_for

_PERIOD = 600 * SECOND


class _Saved(NamedTuple):
    """The volumes whose last backups were `made` in the same period, and stop being recent in the same period, which is
    the earlier of `log_time` and `date`. All three count whole periods."""

    is_unscheduled: bool
    made: int
    log_time: float
    date: float


_UNUSUAL = _Saved(is_unscheduled=False, made=-1, log_time=0, date=0)
"""These volumes are looked at one by one, because their backups count or not by settings that the census doesn't
watch, or belong to another volume."""


def _saved(state: State, volume: Volume) -> _Saved | None:
    if lives.is_second_name(state, volume):
        return _UNUSUAL
    plan = state.volume_backups.plan_of(volume.namespace, volume.id)
    lasts = [saved for row in catalogue.repositories_of(state, volume) if not row.damage for saved in row.staying[-1:]]
    if plan is None or not lasts:
        return None
    if len(lasts) > 1 or not lasts[0].consistent:
        return _UNUSUAL
    made, (log_time, date) = lasts[0].time * SECOND, overdue_at(plan)
    log_time, date = min(log_time, lasts[0].listed_at + recent_for(plan)), min(date, made + recent_for(plan))
    return _Saved(
        not plan.every, made // _PERIOD, -math.inf if plan.is_uncovered else log_time // _PERIOD, date // _PERIOD
    )


_SAVED = Sorting(_saved, lambda state: bool(state.volume_backups.repositories))


def _within(keys: VolumeKeys, namespaces: Collection[str]) -> Iterator[Key]:
    return (key for name in keys.namespaces() if name in namespaces for key in keys.span(name))


def count_recent(state: State, namespaces: Collection[str], now: int) -> tuple[int, list[Key]]:
    """Return how many volumes certainly have a recent backup, and those that `is_recent` must decide."""
    number, open_cases = 0, list[Key]()
    for group, keys in _SAVED.groups(state).items():
        left = min(group.log_time - state.log_time // _PERIOD, group.date - now // _PERIOD)
        if group == _UNUSUAL or left == 0:
            open_cases += _within(keys, namespaces)
        elif left > 0:
            number += sum(keys.count(name) for name in keys.namespaces() if name in namespaces)
    return number, open_cases


def is_recent(state: State, key: Key, now: int) -> bool:
    return (volume := state.volume(*key)) is not None and has_recent_backup(state, volume, now)


def maybe_oldest(state: State, namespaces: Collection[str]) -> list[Key]:
    """Return some volumes, among which is the one with the least `age_rank`."""
    groups = _SAVED.groups(state)
    visible = [group for group, keys in groups.items() if any(name in namespaces for name in keys.namespaces())]
    first = min((group[:2] for group in visible if group != _UNUSUAL), default=None)
    return [
        key
        for group in visible
        if group == _UNUSUAL or group[:2] == first
        for key in _within(groups[group], namespaces)
    ]


def age_rank(state: State, key: Key) -> tuple[bool, int, Key] | None:
    """Rank a volume by its last reliable backup, or return None if it has none. The volumes without a schedule come
    last: a single backup of such a volume would be the oldest for ever, and hide a schedule that is late."""
    volume, plan = state.volume(*key), state.volume_backups.plan_of(*key)
    if volume is None or plan is None:
        return None
    lasts = (last_reliable(state, volume, row) for row in reversed(catalogue.repositories_of(state, volume)))
    last = next(filter(None, lasts), None)
    return None if last is None else (not plan.every, last.time, key)
