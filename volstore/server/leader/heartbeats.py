"""The leader's heartbeat timers: how long each client node may stay silent, and which nodes have timed out.

Heartbeats are not in the log: only the leader knows them. A missed heartbeat leads to a command that marks the node
`down`. A new leader, or one that was paused, therefore gives every node time to send a heartbeat before it marks any
(so does Nomad's). Nothing here does I/O; the caller passes the clocks.

A host with a fence device has shorter times than other nodes: its services wait while it is silent.
"""

from __future__ import annotations

import hashlib
import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple

from msgspec import Struct

from volstore.core.failover.rules import knows_fencing
from volstore.core.nodes.rows import Node
from volstore.core.state import State

TICK = 0.25
"""Seconds between two checks of the timer wheel, and the width of its buckets."""
FAILOVER_PATIENCE = 300.0
"""The least seconds that a new leader waits before it marks a node without an agent down that has sent it no
heartbeat."""
FENCED_TTL, FENCED_GRACE = 0.4, 0.8
"""The shares of the configured times that a host with a fence device gets: by default 4 and 8 seconds."""
FINDING_A_LEADER = 8.0
"""Seconds in which a node agent reaches a new leader, also past three members that are silent."""

_Clock = Callable[[], float]


def since_boot() -> float:
    """Seconds that nobody can set, with those in which the machine was suspended, where the system counts them."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Timing(NamedTuple):
    """Seconds: a node must send heartbeats within `ttl`, and is down `grace` after that. A new leader waits `patience`
    for its first one."""

    ttl: float
    grace: float
    patience: float


class _Expected(NamedTuple):
    """Moments of the clock: the last heartbeat (or the leader's beginning), when the next is due, and the time-out."""

    since: float
    due: float
    lost: float
    heard: bool


class HeartbeatSettings(Struct, frozen=True):
    """As in Nomad's server block. `min_ttl` and `grace` are in seconds; `most_per_second` counts all nodes."""

    min_ttl: float = 10.0
    grace: float = 10.0
    most_per_second: float = 50.0

    def ttl(self, node_id: str, node_count: int) -> float:
        """Seconds within which a node must send its next heartbeat; every member computes the same.

        It grows with the number of nodes, so that all heartbeats together stay below the rate. The node's ID adds up to
        the same again, so that nodes don't send in step.
        """
        drawn = int.from_bytes(hashlib.blake2b(node_id.encode(), digest_size=4).digest(), "big")
        return self._base(node_count) * (1 + drawn / 2**32)

    def longest_ttl(self, node_count: int) -> float:
        return 2 * self._base(node_count)

    def timing(self, state: State | None, node_id: str, node_count: int, longest: float = 0.0) -> Timing:
        """`longest`: the longest TTL that the node may have been given. A host with a fence device whose agent is too
        old to find a new leader quickly keeps the long times."""
        ttl, patience = self.ttl(node_id, node_count), longest + self.grace
        if state is None or state.attachments.host(node_id) is None:
            return Timing(ttl, self.grace, max(FAILOVER_PATIENCE, patience))
        if node_id not in state.failover.devices.rows:
            return Timing(ttl, self.grace, max(patience, FINDING_A_LEADER))
        if not knows_fencing(state, node_id):
            return Timing(ttl, self.grace, max(FAILOVER_PATIENCE, patience))
        ttl = max(FENCED_TTL * self.min_ttl, len(state.failover.devices) / self.most_per_second)
        grace = FENCED_GRACE * self.grace
        return Timing(ttl, grace, ttl + grace + FINDING_A_LEADER)

    def _base(self, node_count: int) -> float:
        return max(self.min_ttl, node_count / self.most_per_second)


class Heartbeats:
    """A timer wheel of nodes, in buckets of TICK seconds.

    A heartbeat costs three dictionary writes; a check for silent nodes visits only the overdue ones. `clock` is
    monotonic, in seconds; `asleep_too` also goes on while the machine is suspended. Nodes in `kept_alive` never expire.
    `state` tells which nodes have an agent or a fence device.
    """

    def __init__(
        self,
        settings: HeartbeatSettings,
        *,
        clock: _Clock,
        asleep_too: _Clock,
        kept_alive: Collection[str] = (),
        state: Callable[[], State | None] = lambda: None,
    ) -> None:
        self.settings = settings
        self._clock = clock
        self._asleep_too = asleep_too
        self._kept_alive = frozenset(kept_alive)
        self._state = state
        self._longest = 0.0
        self._expected: dict[str, _Expected] = {}
        self._deadlines: dict[str, float] = {}
        # The bucket of each node's valid entry. Entries in other buckets are stale, and skipped when they are due.
        self._place: dict[str, int] = {}
        self._buckets: dict[int, list[str]] = {}
        self._next_bucket = 0
        self._looked = (0.0, 0.0)

    def waits_for(self, node_id: str) -> bool:
        return node_id in self._deadlines

    def __len__(self) -> int:
        """How many nodes have a running timer."""
        return len(self._deadlines)

    def begin(self, nodes: Iterable[Node], node_count: int) -> None:
        """Start over, as a new leader: every node that isn't down gets a full time-out."""
        self._longest = max(self._longest, self.settings.longest_ttl(node_count))
        self._expected.clear()
        self._deadlines.clear()
        self._place.clear()
        self._buckets.clear()
        now = self._clock()
        self._next_bucket = math.floor(now / TICK)
        self._looked = now, self._asleep_too()
        for node in nodes:
            patience = self.settings.timing(self._state(), node.id, node_count, self._longest).patience
            self._expected[node.id] = _Expected(now, now, now + patience, heard=False)
            if node.status != "down":
                self._expect(node.id, now + patience)

    def follow(self, old: Node | None, new: Node | None, node_count: int) -> None:
        """Follow a change of a node: a report counts as a heartbeat; a node that is down or gone has no timer."""
        if new is not None and new.status != "down":
            self.hear(new.id, node_count)
        elif old is not None:
            self._deadlines.pop(old.id, None)
            self._place.pop(old.id, None)
            if new is None:
                self._expected.pop(old.id, None)

    def hear(self, node_id: str, node_count: int) -> float:
        """Take a heartbeat. Returns the seconds within which the node must send the next one."""
        ttl, grace, _ = self.settings.timing(self._state(), node_id, node_count)
        now = self._clock()
        self._longest = max(self._longest, ttl)
        self._expected[node_id] = _Expected(now, now + ttl, now + ttl + grace, heard=True)
        self._expect(node_id, now + ttl + grace)
        return ttl

    def is_lost(self, node_id: str) -> bool:
        """Whether this leader has listened for the node's whole time-out, and hasn't heard it."""
        expected = self._expected.get(node_id)
        return expected is not None and expected.lost <= self._clock() and not self.was_paused

    def is_overdue(self, node_id: str) -> bool:
        """Whether the node has missed a heartbeat, or hasn't sent this leader one yet."""
        expected = self._expected.get(node_id)
        return expected is None or not expected.heard or expected.due < self._clock()

    def has_outlived(self, node_id: str, lost: str) -> bool:
        """Whether the node was heard after the node `lost` had missed a heartbeat, and hasn't missed one itself."""
        return not self.is_overdue(node_id) and self._expected[lost].due <= self._expected[node_id].since

    def was_heard_after(self, node_id: str, moment: float) -> bool:
        expected = self._expected.get(node_id)
        return expected is not None and expected.heard and expected.since > moment

    def now(self) -> float:
        return self._clock()

    def postpone(self, node_id: str, seconds: float) -> None:
        """Restart the timer of a node that could not be marked down."""
        self._expect(node_id, self._clock() + seconds)

    def silent(self) -> list[str]:
        """The nodes that timed out since the last check. Their timers are removed."""
        now = self._clock()
        self._looked = now, self._asleep_too()
        found = []
        last = math.floor(now / TICK)
        for bucket in self._due_buckets(last):
            for node_id in self._buckets.pop(bucket):
                if self._place.get(node_id) != bucket:
                    continue
                deadline = self._deadlines[node_id]
                del self._place[node_id]
                if deadline <= now:
                    del self._deadlines[node_id]
                    found.append(node_id)
                else:
                    self._expect(node_id, deadline)
        return found

    @property
    def was_paused(self) -> bool:
        """Whether heartbeats may have been missed because this process stood still for too long since the last check.

        When the machine was suspended, `clock` stood still, too.
        """
        at, asleep_too = self._looked
        limit = max(1.0, self.settings.grace / 2)
        return self._clock() - at > limit or self._asleep_too() - asleep_too > limit

    def _due_buckets(self, last: int) -> Iterator[int]:
        first, self._next_bucket = self._next_bucket, last + 1
        if last - first > len(self._buckets):
            yield from sorted(bucket for bucket in self._buckets if bucket <= last)
            return
        for bucket in range(first, last + 1):
            if bucket in self._buckets:
                yield bucket

    def _expect(self, node_id: str, deadline: float) -> None:
        if node_id in self._kept_alive:
            return
        self._deadlines[node_id] = deadline
        bucket = max(math.ceil(deadline / TICK), self._next_bucket)
        place = self._place.get(node_id)
        # An earlier entry stays: when it is due it finds the later deadline. Most nodes send several heartbeats before.
        if place is None or bucket < place:
            self._place[node_id] = bucket
            self._buckets.setdefault(bucket, []).append(node_id)
