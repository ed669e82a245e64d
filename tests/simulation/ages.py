"""The age that a stale read may report, from its proof: a round of the leader that the node received and answered.

The node must have every entry that was committed before it took that round, as far as the leader could know. A deposed
leader notices within the minimum election time-out of its own running time (CheckQuorum), so its pauses are added. A
node's clock may go wrong by as much as clocks are drawn to.
"""

from bisect import bisect_left
from math import inf
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.member.member import LocalMember
    from tests.simulation.server import Server
    from tests.simulation.world import World

_KEPT = 4000
_ROUNDED = 0.001
"""Seconds: an answer says its age in whole milliseconds, and a sum of clocks isn't exact."""


class Ages:
    def __init__(self, world: World) -> None:
        self._world = world
        self._commit_times: list[float] = []
        """When each committed entry was first seen to be so: not before the one ahead of it, in the log's order."""
        self._first = 0
        self._rounds: dict[str, dict[float, tuple[float, str]]] = {}
        """By server: local time at which it received a leader's round → the true time, and the leader."""
        self._pauses: dict[str, list[tuple[float, float]]] = {}
        """Of each server: from when to when it was paused; the last one may go on."""

    def committed(self, index: int) -> None:
        """Entry `index` was seen committed for the first time, anywhere."""
        if not self._commit_times:
            self._first = index
        missing = index - self._first + 1 - len(self._commit_times)
        self._commit_times.extend([self._world.scheduler.now] * missing)

    def started(self, server: Server) -> None:
        self._rounds[server.name] = {}
        self.resumed(server.name)

    def paused(self, server: str) -> None:
        self._pauses.setdefault(server, []).append((self._world.scheduler.now, inf))

    def resumed(self, server: str) -> None:
        pauses = self._pauses.get(server)
        if pauses and pauses[-1][1] == inf:
            pauses[-1] = (pauses[-1][0], self._world.scheduler.now)

    def taken(self, server: Server, node: LocalMember, peer: str) -> None:
        """The node has received a round of its leader."""
        rounds = self._rounds[server.name]
        rounds.setdefault(node.loop.time(), (self._world.scheduler.now, peer))
        if len(rounds) > _KEPT:
            del rounds[next(iter(rounds))]

    def check(self, server: Server, node: LocalMember, claimed: float) -> None:
        """The node has just told a reader that its state is `claimed` seconds old, and that it knows its leader."""
        now, applied = self._world.scheduler.now, node.applier.index
        came, leader = now, node.engine.leader or server.name
        if not node.has_all:
            drift = 1 / (1 - self._world.settings.drift)
            oldest = now - claimed * drift - _ROUNDED
            if server.loop is not None and server.loop.was_frozen:
                # Its clock stood still. Use the round's arrival, if that is still known.
                oldest = -inf
            came, leader = self._rounds[server.name].get(node.freshness._since, (oldest, leader))
            if came < oldest:
                self._violated(server, f"claims {claimed:.3f} s and heard {leader} {now - came:.3f} s ago")
        known_until = self._knew(leader, came)
        behind = bisect_left(self._commit_times, known_until)
        if self._first and self._first + behind - 1 > applied:
            self._violated(
                server,
                f"shows entry {applied} and claims {claimed:.3f} s; that rests on a round of {leader} at {came:.3f}, "
                f"and entry {self._first + behind - 1} was committed before {known_until:.3f}",
            )

    def _knew(self, leader: str, at: float) -> float:
        """A leader that speaks at `at` or later must know of every commit up to the returned time."""
        timing = self._world.timing
        # It looks at its quorum at every tick.
        unaware = (timing.election_min + timing.heartbeat / 3) / (1 - self._world.settings.drift) + _ROUNDED
        until = at - unaware
        for start, end in reversed(self._pauses.get(leader, [])):
            if start < at and end > until:
                until = min(until, start - unaware)
        return until

    def _violated(self, server: Server, text: str) -> None:
        self._world.violated("as stale as claimed", f"{server.name} {text}")
