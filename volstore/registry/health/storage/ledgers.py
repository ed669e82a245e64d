"""Keeps what follows from the storages' lists of disks: who takes the room, and which volumes are in no list.

The lists together are as long as the registry. So, as in the census of volumes, only those entries are looked at again
that a new report or a command has changed. Nothing here is replicated.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple
from weakref import WeakKeyDictionary

from volstore.registry.core.attachments.reach import Place, place_of
from volstore.registry.core.lifecycle import guards
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health import census
from volstore.registry.health.changed import Changed
from volstore.registry.health.storage import storages
from volstore.registry.health.storage.storage_board import Contents, Items
from volstore.registry.health.storage.storages import Storage, StorageKey, Taker
from volstore.registry.health.volumes.unreachable import PLACES, Placed

_EMPTY = Contents({}, {})


class Taken(NamedTuple):
    """What some disks or snapshots take. `unmeasured` of their `number` are missing from `bytes`."""

    bytes: int
    number: int
    unmeasured: int


class _Account:
    """The sums of one list, which has a storage's disks or its snapshots. They are by namespace and use."""

    def __init__(self, plugin_id: str, find: Callable[[State, str, str, Items], Taker | None]) -> None:
        self._plugin_id, self._find = plugin_id, find
        self.items: Items = {}
        self.due: set[str] = set()
        self._entries: dict[str, tuple[str, str, int | None]] = {}
        self.bytes, self.numbers, self.unmeasured = (Counter[tuple[str, str]]() for _ in range(3))

    def follow(self, items: Items) -> set[str]:
        """Take a new list, and return the IDs that have come or gone."""
        old, self.items = self.items, items
        differing = {id for id, _ in old.items() ^ items.items()}
        self.due |= differing
        return {id for id in differing if id not in old or id not in items}

    def step(self, state: State) -> None:
        for id in census.taken(self.due):
            if id in self._entries:
                self._add(*self._entries.pop(id), times=-1)
            if id in self.items and (taker := self._find(state, self._plugin_id, id, self.items)) is not None:
                self._entries[id] = taker.row.namespace, taker.use, taker.bytes
                self._add(*self._entries[id], times=1)

    def _add(self, namespace: str, use: str, size: int | None, *, times: int) -> None:
        self.bytes[namespace, use] += times * (size or 0)
        self.numbers[namespace, use] += times
        self.unmeasured[namespace, use] += times * (size is None)


class _Ledger:
    def __init__(self, plugin_id: str) -> None:
        self.contents = _EMPTY
        self.disks = _Account(plugin_id, storages.taker_of_disk)
        self.snapshots = _Account(plugin_id, storages.taker_of_snapshot)


class Ledgers:
    """The ledgers of all storages that have a list."""

    def __init__(self, state: State) -> None:
        self._changed, self._walks = Changed(state), census.Walks()
        self._ledgers: dict[StorageKey, _Ledger] = {}
        self._homes: dict[tuple[str, Place], StorageKey] = {}
        """The storage of the volumes of each plugin and place, if that storage's list is complete."""
        self._moved: list[Placed] = []
        """The volumes of these groups have another storage, and are still to be checked."""
        self._level = state.level
        self.unlisted = census.Groups()
        """The volumes whose disks aren't in the list of their storage. A group's name is the storage's key, and whether
        the disks are older than the list, and so gone."""

    def taken(self, storage: Storage, use: str, is_visible: Callable[[str], bool]) -> Taken:
        """Sum up one use of the storage, over the namespaces that are visible."""
        if (ledger := self._ledgers.get(storage.key)) is None:
            return Taken(0, 0, 0)
        account = ledger.snapshots if use == storages.SNAPSHOTS else ledger.disks
        keys = [key for key, number in account.numbers.items() if number and key[1] == use and is_visible(key[0])]
        return Taken(*(sum(sums[key] for key in keys) for sums in (account.bytes, account.numbers, account.unmeasured)))

    def step(self, state: State, found: Sequence[Storage]) -> bool:
        if self._level != state.level:  # The level decides which volume is a disk's main volume.
            self._level, self._ledgers, self._homes = state.level, {}, dict.fromkeys(self._homes, _FORGOTTEN)
        return (
            self._follow_a_list(state, found)
            or self._follow_disks(state)
            or self._sum_up(state)
            or self._check_volumes(state)
            or self._follow_homes(state, found)
        )

    def _follow_a_list(self, state: State, found: Sequence[Storage]) -> bool:
        lists = {storage.key: storage.contents for storage in found if storage.contents is not None}
        for key in self._ledgers.keys() - lists.keys():
            del self._ledgers[key]
            self._homes = {place: home if home != key else _FORGOTTEN for place, home in self._homes.items()}
        for key, contents in lists.items():
            ledger = self._ledgers.get(key) or self._ledgers.setdefault(key, _Ledger(key[0]))
            if ledger.contents is not contents:
                ledger.contents = contents
                for is_older in (False, True):
                    self._changed.volumes.update(self.unlisted.groups.get((key, is_older), ()))
                ledger.snapshots.follow(contents.snapshots)
                self._changed.disks.update((key[0], id) for id in ledger.disks.follow(contents.disks))
                return True
        return False

    def _follow_disks(self, state: State) -> bool:
        changed = self._changed
        if changed.namespaces:
            changed.take_namespace(state)
            return True
        disks, snapshots = census.taken(changed.disks), census.taken(changed.snapshots)
        for disk in disks:
            changed.volumes.update(state.keys_on_disk(*disk))
        for (plugin_id, _, _), ledger in self._ledgers.items():
            for account, keys in ((ledger.disks, disks), (ledger.snapshots, snapshots)):
                account.due.update(id for plugin, id in keys if id in account.items and plugin == plugin_id)
        return bool(disks or snapshots)

    def _sum_up(self, state: State) -> bool:
        for ledger in self._ledgers.values():
            for account in (ledger.disks, ledger.snapshots):
                if account.due:
                    account.step(state)
                    return True
        return False

    def _check_volumes(self, state: State) -> bool:
        if not (self._changed.volumes or self._walks):
            if not self._moved:
                return False
            self._changed.volumes.update(PLACES.groups(state).get(self._moved.pop(), ()))
            return True
        for key in census.taken(self._changed.volumes) or self._walks.next_keys(state):
            volume = state.volume(*key)
            self.unlisted.put(key, None if volume is None else self._lack_of(state, volume))
        return True

    def _lack_of(self, state: State, volume: Volume) -> tuple[StorageKey, bool] | None:
        home = self._homes.get((volume.plugin_id, place_of(volume)), _FORGOTTEN)
        ledger = self._ledgers.get(home)
        if ledger is None or not volume.external_id or volume.external_id in ledger.contents.disks:
            return None
        return home, storages.is_older(state, volume, ledger.contents)

    def _follow_homes(self, state: State, found: Sequence[Storage]) -> bool:
        """Find the storage of each place, and check the volumes of those places again whose storage has changed."""
        homes, groups = storages.Homes(state, found), PLACES.groups(state)
        samples = census.rows(state, (next(iter(keys)) for keys in groups.values()))
        samples += [Volume("", plugin_id=plugin_id) for plugin_id in {storage.plugin_id for storage in found}]
        old, self._homes = self._homes, {}
        for volume in samples:
            home = homes.of(volume)
            if home is not None and home.contents is not None and home.contents.listed_after:
                self._homes[volume.plugin_id, place_of(volume)] = home.key
        moved = {place for place, _ in old.items() ^ self._homes.items()}
        for plugin_id in {plugin_id for plugin_id, place in moved if not place}:
            self._walks.begin(VolumeQuery(plugin_id=plugin_id))
        self._moved += [group for group in groups if (group.plugin_id, group.place) in moved]
        return bool(moved)


_FORGOTTEN: StorageKey = ("", "", "")
"""No storage has this key."""
_ledgers: WeakKeyDictionary[State, Ledgers] = WeakKeyDictionary()


def step(state: State, found: Sequence[Storage]) -> bool:
    """Do a small part of the work that is due. Returns false if none was due. `found` must have all storages."""
    if found and state not in _ledgers:
        _ledgers[state] = Ledgers(state)
    return census.step(state) or (state in _ledgers and _ledgers[state].step(state, found))


def _current(state: State, found: Sequence[Storage]) -> Ledgers:
    while step(state, found):
        pass
    return _ledgers[state]


def gone(state: State, found: Sequence[Storage]) -> tuple[int, Iterator[Key]]:
    """Return how many volumes `storages.without_disks` would find among all, and their keys in order. `found` has all
    storages. Read the keys before the state changes again."""
    if not found:
        return 0, iter(())
    unlisted = _current(state, found).unlisted
    names = {(storage.key, True) for storage in found if storage.current_contents is not None} & unlisted.groups.keys()
    disks = {(row.plugin_id, row.external_id) for row in state.lifecycle.operations} if names else set()
    on_barred = (key for disk in disks if guards.barred(state, *disk) for key in state.keys_on_disk(*disk))
    barred, groups = {key for key in on_barred if unlisted.of(key) in names}, [unlisted.groups[name] for name in names]
    return sum(map(len, groups)) - len(barred), (key for key in heapq.merge(*groups) if key not in barred)


def taken(state: State, found: Sequence[Storage], is_visible: Callable[[str], bool]) -> list[dict[str, Taken]]:
    """Return for each of all storages what each use takes there, in the namespaces that are visible."""
    if not found:
        return []
    ledgers = _current(state, found)
    return [{use: ledgers.taken(storage, use, is_visible) for use in storages.USES} for storage in found]
