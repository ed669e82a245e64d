"""Where a cluster comes from if it has taken over from another, and what its members and former members owe each other.

A *takeover* or a recovery makes a *successor* from the survivors of a cluster that has lost its majority. The members
that are left behind may return, and may then be a majority again. So the successor *retires* them. Two successors of
one cluster are *rivals*: neither can tell which has the writes that matter, so both stop when they meet.
"""

from collections.abc import Mapping

from msgspec import Struct

MOST_SETTLED = 32
"""A successor remembers so many former members that need no more calls. The oldest are forgotten first."""


class Fellow(Struct, frozen=True, array_like=True):
    """A present or former member. A former member is `settled` once it has answered that it is retired, or the owner
    has said that it is gone."""

    name: str
    address: str
    incarnation: bytes
    settled: bool = False


class Descent(Struct, frozen=True, array_like=True):
    """What a successor's configuration says about the clusters before it.

    `replaced` has the IDs of those clusters, beginning with the first. `inherited` is the term and the index of the
    last entry that came from the predecessor's log. `shared` has, for each cluster in `replaced`, the index up to which
    that cluster's log is known to be the same as this cluster's. `retires` is false while the cluster may be a
    rehearsal beside the original.
    """

    cluster_id: str
    replaced: tuple[str, ...]
    inherited: tuple[int, int]
    shared: tuple[int, ...]
    former: tuple[Fellow, ...]
    retires: bool

    def forks(self, last: int) -> dict[str, int]:
        """Say by cluster ID how far each log of this descent agrees with this cluster's log up to the index `last`."""
        before = {one: min(index, last) for one, index in zip(self.replaced, self.shared, strict=True)}
        return {**before, self.cluster_id: last}

    def shared_with(self, forks: Mapping[str, int]) -> int:
        """Return the index up to which this cluster's log is known to be the same as the log that has these `forks`.

        Two logs agree as far as both agree with any third log.
        """
        own = self.forks(max(forks.values()))
        return max((min(index, forks[one]) for one, index in own.items() if one in forks), default=0)


class Successor(Struct, frozen=True, array_like=True):
    """A successor as it describes itself to others."""

    descent: Descent
    members: tuple[Fellow, ...]

    def has(self, name: str, incarnation: bytes) -> bool:
        return any((one.name, one.incarnation) == (name, incarnation) for one in self.members)

    def replaces(self, cluster_id: str) -> bool:
        return cluster_id in self.descent.replaced


def left_behind(known: tuple[Fellow, ...], kept: tuple[Fellow, ...]) -> tuple[Fellow, ...]:
    """Return the former members of a successor that keeps the members `kept`. Of two equal disks, the later counts."""
    disks = {(one.name, one.incarnation): one for one in known}
    for one in kept:
        disks.pop((one.name, one.incarnation), None)
    settled = [one for one in disks.values() if one.settled][-MOST_SETTLED:]
    return (*settled, *(one for one in disks.values() if not one.settled))
