"""Reads histories: a volume's changes in order, and the volume at an earlier index."""

from bisect import bisect_left, bisect_right
from heapq import merge
from itertools import islice
from operator import attrgetter

from msgspec.structs import replace

from volstore.registry.core.history.changes import CanNotUndo, Change, undone
from volstore.registry.core.history.table import BEGINNING, PLUGINS, RESTORES
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import DatedVolume, Key, Volume, dates

_by_index, _created = attrgetter("index"), attrgetter("create_index")
_SHORTEST_LIFE = 3
"""The lowest index at which a volume can have been removed.

That takes three commands: a node's report of the plugin, a register and a deregister.
"""


def changes_of(state: State, namespace: str, id: str) -> list[Change]:
    """Return all changes of a volume, oldest first.

    They include the restores and the changes of its plugin's health since its first change.
    """
    table, volume = state.recorder.table, state.volume(namespace, id)
    own = own_changes(state, (namespace, id))
    if not own:
        return []
    plugin_id = volume.plugin_id if volume is not None else _last_plugin(own)
    if volume is not None:
        last = state.index
    else:  # A restore may have removed the volume, and its own changes wouldn't show that.
        last = own[-1].index if own[-1].gone else max(own[-1].index, state.restored_at)
    beside = merge(table.changes((PLUGINS, plugin_id)), table.changes(RESTORES), key=_by_index)
    return list(merge(own, (change for change in beside if own[0].index <= change.index <= last), key=_by_index))


def own_changes(state: State, key: Key) -> list[Change]:
    """Return a volume's own changes, oldest first.

    A register without a known caller isn't stored as a change. It is rebuilt here from the date in the volume's row, or
    in the row that a removal has recorded.
    """
    if key[0].startswith("*"):
        return []  # The table uses such names for plugins and restores. No namespace has one.
    own, volume = state.recorder.table.changes(key), state.volume(*key)
    known = {change.index for change in own if change.came}
    for row in (volume, *(change.row for change in own)):
        if row is not None and row.create_index not in known and (date := dates(row)[0]):
            known.add(row.create_index)
            own = [*own, Change(row.create_index, date, 0, came=True)]
    return sorted(own, key=_by_index)


def first_after_gap(state: State, key: Key) -> int:
    """Return the index of the volume's first change after those that may have been dropped, or 0 if none is missing."""
    table = state.recorder.table
    if key not in table or (first := next(iter(table.changes(key)), None)) is None:
        return 0
    dropped = table.forgotten(key)
    if first.came and dropped == table.forgotten(BEGINNING):
        return 0  # Only the histories of other volumes have been dropped.
    registers = [change.index for change in own_changes(state, key) if change.came and change.index < first.index]
    return first.index if dropped > max(registers, default=0) else 0


class AllChanges:
    """Reads the changes of all volumes, index by index. The state may change between two calls."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._registered = state.oldest_volumes()
        """All volumes, oldest first. They are needed because a register may not be stored as a change."""

    def nearest(self, index: int, *, reverse: bool = False) -> int | None:
        """Return the first index from `index` on at which a volume may have changed.

        With `reverse`, return the last such index up to `index`.
        """
        rows = self._registered
        place = bisect_right(rows, index, key=_created) - 1 if reverse else bisect_left(rows, index, key=_created)
        found = [rows[place].create_index] if 0 <= place < len(rows) else []
        if (recorded := self._state.recorder.table.nearest(index, reverse=reverse)) is not None:
            found.append(recorded)
        return max(found, default=None) if reverse else min(found, default=None)

    def volumes_at(self, index: int) -> list[Key]:
        """The volumes that may have changed at an index, in order."""
        rows = self._registered
        came = rows[bisect_left(rows, index, key=_created) : bisect_right(rows, index, key=_created)]
        return sorted({*self._state.recorder.table.changed_at(index), *((row.namespace, row.id) for row in came)})

    def of(self, key: Key, index: int) -> list[Change]:
        return [change for change in own_changes(self._state, key) if change.index == index]

    def first_after(self, date: int) -> int:
        """Return the first index whose changes are later than `date`.

        This is exact only as far as the servers' clocks agreed.
        """

        def is_after(index: int) -> bool:
            while (found := self.nearest(index)) is not None:
                if change := next((first for key in self.volumes_at(found) for first in self.of(key, found)), None):
                    return change.date > date
                index = found + 1
            return True

        return bisect_left(range(self._state.index + 1), True, key=is_after)


def end_of(state: State, namespace: str, id: str) -> Change | None:
    """Return the change that ended a missing volume: its removal, or the first restore after its last change.

    Return None if the volume has no known change.
    """
    own = own_changes(state, (namespace, id))
    if not own or own[-1].gone:
        return own[-1] if own else None
    restores = state.recorder.table.changes(RESTORES)
    return next((restore for restore in restores if restore.index > own[-1].index), None)


def _last_plugin(own: list[Change]) -> str:
    return next((change.row.plugin_id for change in reversed(own) if change.row is not None), "")


class Forgotten(Exception):
    """The history doesn't reach back that far; `oldest` is the first index with a known state."""

    def __init__(self, oldest: int) -> None:
        super().__init__(f"the oldest moment that is known is index {oldest}")
        self.oldest = oldest


def as_of(state: State, namespace: str, id: str, index: int) -> Volume | None:
    """Return the volume as it was at the state machine's `index`, or None if it didn't exist. Earlier secrets aren't
    known. Raises Forgotten.

    ModifyIndex and ModifyTime are those of the last recorded change. A repeated claim or registration that changes
    nothing isn't recorded.
    """
    row, table = state.volume(namespace, id), state.recorder.table
    if index >= state.index:
        return row
    if index < state.restored_at:
        raise Forgotten(state.restored_at)
    if BEGINNING not in table:
        if row is not None and index >= row.modify_index:
            return row
        raise Forgotten(state.index if row is None else row.modify_index)
    later = 0
    for change in reversed(table.changes((namespace, id))):
        if row is not None and row.create_index > change.index:
            if index >= row.create_index:
                return _dated(row, row.create_index, dates(row)[0]) if later else row
            row = None  # The volume was registered after this change, and that register isn't stored.
        if change.index <= index:
            return row if row is None or not later else _dated(row, change.index, change.date)
        try:
            row = undone(row, change)
        except CanNotUndo:
            raise Forgotten(change.index) from None
        later = change.index
    forgotten = table.forgotten((namespace, id))
    if row is not None and row.create_index <= forgotten:
        if not later and index >= row.modify_index:
            return row
        raise Forgotten(later or row.modify_index)
    if row is not None and index >= row.create_index:
        return _dated(row, row.create_index, dates(row)[0]) if later else row
    if index < forgotten:
        raise Forgotten(forgotten)
    return None


def _dated(row: Volume, index: int, date: int) -> Volume:
    return replace(row, modify_index=index, **({"modify_time": date} if isinstance(row, DatedVolume) else {}))


def index_at(state: State, namespace: str, id: str, date: int) -> int:
    """Return an index at which the volume was as it was at `date`, in nanoseconds since 1970. Raises Forgotten."""
    table = state.recorder.table
    own, restores = own_changes(state, (namespace, id)), table.changes(RESTORES)
    # A restore that has changed the state in place interrupts no history.
    if any(date < restore.date for restore in restores if restore.index <= state.restored_at):
        raise Forgotten(state.restored_at)
    known = max((change.index for change in (*own, *restores) if change.date <= date), default=0)
    later = min((change.index for change in own if change.date > date), default=state.index + 1)
    for row in (state.volume(namespace, id), *(change.row for change in own)):
        if row is not None and not dates(row)[0] and known < row.create_index < later:
            # The row has no date, so the time of its register is unknown.
            raise Forgotten(min(later, row.modify_index))
    if known:
        return known
    if BEGINNING not in table:
        raise Forgotten(state.index)
    first = _earliest(state)
    # The volume's early changes may have been dropped, including those of an earlier volume with this ID.
    is_whole = bool(own) and table.forgotten(BEGINNING) < _SHORTEST_LIFE
    if not is_whole and (first is None or date < first.date):
        raise Forgotten(state.index if first is None else first.index)
    return own[0].index - 1 if own else state.index


def _earliest(state: State) -> Change | None:
    """Return the earliest known change.

    Only the oldest history, the oldest volume and the first plugin are looked at.
    """
    table = state.recorder.table
    plugins = [(PLUGINS, id) for id in islice(state.plugin_rows(), 1)]
    keys = [key for key in (table.oldest(), state.oldest_volume(), *plugins) if key is not None]
    changes = [change for key in keys for change in own_changes(state, key) or table.changes(key)]
    return min((change for change in changes if change.index > table.forgotten(BEGINNING)), key=_by_index, default=None)
