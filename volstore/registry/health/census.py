"""Keeps all volumes sorted into groups, so that no check of health has to read them all.

A check declares a `Sorting`, which gives a volume its group, or None if the volume is of no interest. The check then
reads the groups: their sizes, their first volumes, or the few volumes that may have a problem. Only the volumes that a
command may have affected are sorted again (changed.py).

A state has no census until somebody asks for it, so a loaded snapshot and a restored backup begin with a new one. A
census is never stored, and no applier may read it. A server keeps its census current in slices, with `step`.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from itertools import islice
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from volstore.registry.core.state import State
from volstore.registry.core.store.frozen import NOTHING
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.queries import VolumeKeys, VolumeQuery
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.changed import Changed

AT_ONCE = 200
"""One step looks at about so many volumes, which takes a few milliseconds at most."""


class Sorting[Group: Hashable]:
    """One way to sort the volumes. Make it a constant of the module that has the check.

    `group_of` may read the volume, the other names of its disk, and their rows in the tables that `Changed` watches. It
    may also read what `_circumstances` returns, but no other part of the state, and no time. The sorting is empty and
    costs nothing while `is_needed` is false.
    """

    def __init__(
        self,
        group_of: Callable[[State, Volume], Group | None],
        is_needed: Callable[[State], bool] = lambda state: True,
    ) -> None:
        self.group_of, self.is_needed = group_of, is_needed
        SORTINGS.append(self)

    def groups(self, state: State) -> Mapping[Group, VolumeKeys]:
        """Return the present groups, in no order. None is empty. Read them before the state changes again."""
        while step(state):
            pass
        found = _censuses[state].sorted.get(self)
        return {} if found is None else found.groups

    def volumes(self, state: State, is_wanted: Callable[[Group], bool] = lambda group: True) -> list[Volume]:
        """Return the volumes of the wanted groups, by namespace and ID."""
        groups = self.groups(state).items()
        return rows(state, sorted(key for group, keys in groups if is_wanted(group) for key in keys))


SORTINGS: list[Sorting[Any]] = []


def rows(state: State, keys: Iterable[Key]) -> list[Volume]:
    return [volume for key in keys if (volume := state.volume(*key)) is not None]


class _Member(NamedTuple):
    """All volumes of a group share this object, and so one copy of the group's name."""

    group: Hashable
    keys: VolumeKeys


class Groups:
    """Volumes in groups, such as those of one sorting. A volume is in one group at most."""

    def __init__(self) -> None:
        self.groups: dict[Any, VolumeKeys] = {}
        self._members: dict[Hashable, _Member] = {}
        self._of: dict[str, dict[str, _Member]] = {}
        """This is by namespace and then by ID, because a pair for each volume would double the census's memory."""

    def of(self, key: Key) -> Hashable | None:
        member = self._of.get(key[0], NOTHING).get(key[1])
        return None if member is None else member.group

    def put(self, key: Key, group: Hashable | None) -> None:
        namespace, id = key
        old = self._of.get(namespace, NOTHING).get(id)
        if group == (None if old is None else old.group):
            return
        if old is not None:
            del self._of[namespace][id]
            if not self._of[namespace]:
                del self._of[namespace]
            old.keys.remove(key)
            if not old.keys:
                del self.groups[old.group], self._members[old.group]
        if group is not None:
            if group not in self.groups:
                self._members[group] = _Member(group, self.groups.setdefault(group, VolumeKeys()))
            member = self._of.setdefault(namespace, {})[id] = self._members[group]
            member.keys.ids(namespace).add(id)


class Walks:
    """Walks through lists of volumes, a few volumes at a time. The state may change in between."""

    def __init__(self) -> None:
        self._after: dict[VolumeQuery, Key | None] = {}

    def __bool__(self) -> bool:
        return bool(self._after)

    def begin(self, query: VolumeQuery) -> None:
        self._after[query] = None

    def next_keys(self, state: State) -> list[Key]:
        query, after = self._after.popitem()
        keys = [(volume.namespace, volume.id) for volume in islice(state.volumes(query, after), AT_ONCE)]
        if len(keys) == AT_ONCE:
            self._after[query] = keys[-1]
        return keys


def _circumstances(state: State) -> tuple[int, int]:
    """If one of these changes, all volumes are sorted again."""
    return state.level, catalogue.lost_at(state)


class _Census:
    def __init__(self, state: State) -> None:
        self.sorted: dict[Sorting[Any], Groups] = {}
        self._changed, self._walks, self._circumstances = Changed(state), Walks(), _circumstances(state)

    def step(self, state: State) -> bool:
        changed, needed = self._changed, [sorting for sorting in SORTINGS if sorting.is_needed(state)]
        if self._circumstances != _circumstances(state) or any(sorting not in self.sorted for sorting in needed):
            self._circumstances = _circumstances(state)
            self._walks.begin(VolumeQuery())
        self.sorted = {sorting: self.sorted.get(sorting) or Groups() for sorting in needed}
        changed.snapshots.clear()
        if changed.namespaces:
            self._walks.begin(VolumeQuery(changed.take_namespace(state)))
        elif changed.disks:
            for disk in taken(changed.disks):
                changed.volumes.update(state.keys_on_disk(*disk))
        elif changed.volumes or self._walks:
            keys = taken(changed.volumes) or self._walks.next_keys(state)
            try:
                for key in keys:
                    volume = state.volume(*key)
                    for sorting, found in self.sorted.items():
                        found.put(key, None if volume is None else sorting.group_of(state, volume))
            except Exception:
                changed.volumes.update(keys)  # Otherwise later checks would succeed, and overlook these volumes.
                raise
        else:
            return False
        return True


def taken[T](waiting: set[T]) -> list[T]:
    """Remove and return as many entries as one step may deal with."""
    return [waiting.pop() for _ in range(min(len(waiting), AT_ONCE))]


_censuses: WeakKeyDictionary[State, _Census] = WeakKeyDictionary()


def step(state: State) -> bool:
    """Do a small part of the sorting that is due. Returns false if none was due."""
    if state not in _censuses:
        _censuses[state] = _Census(state)
    return _censuses[state].step(state)
