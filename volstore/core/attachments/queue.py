"""The indexes by which attaches and detaches are assigned and timed, so that neither looks at every call."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count, takewhile

from volstore.core.attachments.rows import ASSIGNED, NEVER, Operation
from volstore.core.store.tables import Ordered

_Place = tuple[int, str]
"""A call's age and its ID. Ages differ between members, but their order is that of the table."""


@dataclass(slots=True)
class _OfPlugin:
    """`running`: the assigned calls by disk. `ready`: the calls that rest for no time, by disk. `next`: the oldest of
    those of each disk without a running call. `barred`: those that rest until NEVER."""

    calls: int = 0
    running: dict[str, str] = field(default_factory=dict)
    ready: dict[str, Ordered[_Place]] = field(default_factory=dict)
    next: Ordered[_Place] = field(default_factory=Ordered)
    barred: set[_Place] = field(default_factory=set)

    def first_of(self, disk: str) -> _Place | None:
        return next(iter(self.ready[disk])) if disk in self.ready and disk not in self.running else None


class CallQueue:
    """`rows` is the table of calls. Tell `follow` each change of it."""

    __slots__ = ("_ages", "_clock", "_plugins", "_rows", "_timed")

    def __init__(self, rows: dict[str, Operation]) -> None:
        self._rows = rows
        self._clock = count()
        self._ages: dict[str, int] = {}
        self._plugins: dict[str, _OfPlugin] = {}
        self._timed: Ordered[tuple[int, str]] = Ordered()

    def running(self, plugin_id: str) -> dict[str, str]:
        """The IDs of the plugin's assigned calls, by external ID."""
        return self._plugins[plugin_id].running if plugin_id in self._plugins else {}

    def oldest_due(self, plugin_id: str, log_time: int) -> Operation | None:
        """The oldest queued call that doesn't rest, and whose disk has no running call."""
        of = self._plugins.get(plugin_id)
        if of is None:
            return None
        found = [
            self._place(call)
            for call in self._passed(log_time)
            if call.plugin_id == plugin_id and call.external_id not in of.running
        ]
        if of.next:
            found.append(next(iter(of.next)))
        return self._rows[min(found)[1]] if found else None

    def barred(self, plugin_id: str) -> list[Operation]:
        """The calls that rest until NEVER, oldest first."""
        of = self._plugins.get(plugin_id)
        return [self._rows[id] for _, id in sorted(of.barred)] if of is not None else []

    def passed(self, log_time: int) -> list[Operation]:
        """The calls whose lease or rest has ended, oldest first."""
        return sorted(self._passed(log_time), key=self._place)

    def next_time(self) -> int | None:
        """The log time of the next end of a lease or a rest."""
        return next((time for time, _ in self._timed), None)

    def follow(self, old: Operation | None, new: Operation | None) -> None:
        """One call was added, changed or removed."""
        call = old or new
        assert call is not None
        of = self._plugins.get(call.plugin_id) or self._plugins.setdefault(call.plugin_id, _OfPlugin())
        if (first := of.first_of(call.external_id)) is not None:
            of.next.remove(first)
        if old is not None:
            self._leave(of, old)
        else:
            self._ages[call.id] = next(self._clock)
        if new is not None:
            self._enter(of, new)
        else:
            del self._ages[call.id]
        if (first := of.first_of(call.external_id)) is not None:
            of.next.add(first)
        if not of.calls:
            del self._plugins[call.plugin_id]

    def _enter(self, of: _OfPlugin, call: Operation) -> None:
        of.calls += 1
        if time := _time(call):
            self._timed.add((time, call.id))
        if call.state == ASSIGNED:
            of.running[call.external_id] = call.id
        elif call.not_before == NEVER:
            of.barred.add(self._place(call))
        elif not call.not_before:
            of.ready.setdefault(call.external_id, Ordered()).add(self._place(call))

    def _leave(self, of: _OfPlugin, call: Operation) -> None:
        of.calls -= 1
        if time := _time(call):
            self._timed.remove((time, call.id))
        if call.state == ASSIGNED:
            del of.running[call.external_id]
        elif call.not_before == NEVER:
            of.barred.remove(self._place(call))
        elif not call.not_before:
            of.ready[call.external_id].remove(self._place(call))
            if not of.ready[call.external_id]:
                del of.ready[call.external_id]

    def _place(self, call: Operation) -> _Place:
        return self._ages[call.id], call.id

    def _passed(self, log_time: int) -> Iterator[Operation]:
        return (self._rows[id] for _, id in takewhile(lambda timed: timed[0] <= log_time, self._timed))


def _time(call: Operation) -> int:
    return call.lease_until if call.state == ASSIGNED else call.not_before
