"""The latest figures of mounted volumes, in one server's memory. They are no part of the state.

A node tells any server. Each follower passes on what it was told, and gets all that is new from the leader in the same
exchange. So every server has all figures, also the next leader. `now` is a server's monotonic clock, in seconds.
"""

from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice, takewhile
from typing import NamedTuple

from volstore.registry.core.attachments.rows import AttachmentKey
from volstore.registry.core.store.frozen import Frozen

KEPT_SECONDS = 600.0
NEARLY_FULL = 0.9
MOST_AT_ONCE = 1000
"""The most figures in each direction of one exchange."""


class Usage(Frozen, frozen=True):
    """What a driver doesn't know is 0. Of a block device it knows only the total."""

    used_bytes: int = 0
    available_bytes: int = 0
    total_bytes: int = 0
    used_inodes: int = 0
    available_inodes: int = 0
    total_inodes: int = 0

    @property
    def fullness(self) -> float:
        """From 0 to 1, by bytes or by inodes."""
        return max(
            _share(self.used_bytes, self.available_bytes, self.total_bytes),
            _share(self.used_inodes, self.available_inodes, self.total_inodes),
        )

    @property
    def nearly_full(self) -> bool:
        return self.fullness >= NEARLY_FULL


def _share(used: int, available: int, total: int) -> float:
    """As df has it: what is reserved for root is not there."""
    whole = used + available if available else total
    return min(1.0, used / whole) if whole else 0.0


class Measured[V](NamedTuple):
    """A node's last measurement. `at` is its time on this server's clock, and `number` is how many changes the board
    had had by then."""

    usage: V
    at: float
    number: int


class Exchange[K, V](Frozen, frozen=True):
    """A follower's question, or the leader's answer. `figures` have their ages. With them, the follower has those of
    the leader's `board` up to `number`."""

    board: bytes
    number: int
    figures: tuple[tuple[K, V, float], ...]


class SharedBoard[K, V]:
    """The newest value for each key. `id` differs for each start of each server. A value is forgotten after
    `kept_seconds`, and one exchange carries `most_at_once` values in each direction."""

    def __init__(self, id: bytes, kept_seconds: float, most_at_once: int) -> None:
        self._id, self._kept_seconds, self._most_at_once = id, kept_seconds, most_at_once
        self._figures: OrderedDict[K, Measured[V]] = OrderedDict()
        self._told: dict[K, None] = {}
        self._heard = (b"", 0)
        self._number = 0

    def get(self, key: K, now: float) -> Measured[V] | None:
        found = self._figures.get(key)
        return found if found is not None and now - found.at < self._kept_seconds else None

    def all(self, now: float) -> list[tuple[K, Measured[V]]]:
        return [(key, found) for key, found in self._figures.items() if now - found.at < self._kept_seconds]

    def tell(self, key: K, usage: V, now: float) -> None:
        """Take what a node has just measured."""
        self._take([(key, usage, 0.0)], now)
        self._told[key] = None

    def question(self, now: float) -> Exchange[K, V]:
        """If it gets lost, the nodes' next figures make up for it."""
        keys = list(islice(self._told, self._most_at_once))
        for key in keys:
            del self._told[key]
        return Exchange(*self._heard, self._aged(keys, now))

    def answer(self, question: Exchange[K, V], now: float) -> Exchange[K, V]:
        """As the leader."""
        self._take(question.figures, now)
        known = question.number if question.board == self._id else 0
        keys = list(takewhile(lambda key: self._figures[key].number > known, reversed(self._figures)))
        keys = keys[: -self._most_at_once - 1 : -1]
        return Exchange(self._id, self._figures[keys[-1]].number if keys else known, self._aged(keys, now))

    def answered(self, answer: Exchange[K, V], now: float) -> bool:
        """Returns whether there is more to exchange."""
        self._take(answer.figures, now)
        self._heard = answer.board, answer.number
        return bool(self._told) or len(answer.figures) == self._most_at_once

    def _aged(self, keys: list[K], now: float) -> tuple[tuple[K, V, float], ...]:
        return tuple((key, found.usage, now - found.at) for key in keys if (found := self.get(key, now)))

    def _take(self, figures: Iterable[tuple[K, V, float]], now: float) -> None:
        for key, usage, age in figures:
            known = self._figures.get(key)
            if known is None or known.at <= now - age:
                self._number += 1
                self._put(key, Measured(usage, now - age, self._number))
        while self._figures and self.get(oldest := next(iter(self._figures)), now) is None:
            self._forget(oldest)

    def _put(self, key: K, measured: Measured[V]) -> None:
        self._figures[key] = measured
        self._figures.move_to_end(key)

    def _forget(self, key: K) -> None:
        del self._figures[key]
        self._told.pop(key, None)


class Board(SharedBoard[AttachmentKey, Usage]):
    """The figures of each volume on each node."""

    def __init__(self, id: bytes) -> None:
        super().__init__(id, KEPT_SECONDS, MOST_AT_ONCE)
        self._newest: dict[tuple[str, str], AttachmentKey] = {}

    def newest(self, key: AttachmentKey, now: float) -> tuple[str, Measured[Usage]] | None:
        """Return the latest figures of an attachment's disk, with the node that has measured them. That may be an
        earlier holder. Just after a failover, the attachment's own figures are those of an even earlier mount."""
        key = self._newest.get(key[:2], key)
        return (key[2], found) if (found := self.get(key, now)) else None

    def _put(self, key: AttachmentKey, measured: Measured[Usage]) -> None:
        super()._put(key, measured)
        if self._figures[self._newest.get(key[:2], key)].at <= measured.at:
            self._newest[key[:2]] = key

    def _forget(self, key: AttachmentKey) -> None:
        super()._forget(key)
        if self._newest.get(key[:2]) == key:
            del self._newest[key[:2]]
