"""What the servers and the node agents tell each other about a replicated volume.

volstore/core/replicas/README.md explains the protocol. `Copy` and `Pair` are stored as arrays of their fields, by the
servers and by the hosts, so the order of the fields must not change.
"""

from __future__ import annotations

from msgspec import Struct

# The states of a copy in the log.

CURRENT = "current"
"""The copy has every acknowledged write, unless DRBD has detached its disk. Only such a copy may be promoted."""
UNPROVEN = "unproven"
"""The copy may lack writes, and it may also have writes that the other copy lacks. DRBD finds out when they meet."""
BEHIND = "behind"
"""The other copy has every acknowledged write, whatever happens to it, and DRBD knows that other copy as the newer."""

# What a host can ask of the log. volstore/core/replicas/requests.py says when each request is accepted.

PROMOTE = "promote"
"""Make me the owner. The copies are connected."""
TAKE_OVER = "take-over"
"""Make me the owner, and the only current copy. I have disconnected."""
ALONE = "alone"
"""I am the frozen primary, and want to write without the other copy."""
PARTED = "parted"
"""My DRBD has recorded that it went on without the other copy."""
RESYNC = "resync"
"""DRBD wants to overwrite the other copy with mine."""
IN_STEP = "in-step"
"""I am connected, and see both disks as `UpToDate`."""
LET_GO = "let-go"
"""I am not primary."""
DETACHED = "detached"
"""My disk isn't attached: it has failed, or my host has started anew."""


class Copy(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """One of a volume's two copies. Its `id` is never used again, not even for a new copy on the same node."""

    id: str
    node_id: str
    pool: str
    address: str
    state: str = UNPROVEN


class Pair(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """All that the log has decided about a volume's two copies. The last four fields have a copy's ID, or ""."""

    copies: tuple[Copy, Copy]
    epoch: int = 1
    """It rises with every accepted request, even with one that changes nothing else."""
    owner: str = ""
    """The only copy that may be DRBD's primary."""
    ousted: str = ""
    """The owner before a takeover, until it lets go. It may still be a frozen primary."""
    witness: str = ""
    """The copy whose `IN_STEP` was the last accepted request, and waits for the same word from the other copy."""
    chosen: str = ""
    """The copy that an operator has declared current, until it is the source of a resync."""

    def sides(self, node_id: str) -> tuple[Copy, Copy]:
        """Return the copy on this node, which must have one, and then the other copy."""
        first, second = self.copies
        return (first, second) if first.node_id == node_id else (second, first)

    def is_on(self, node_id: str) -> bool:
        return any(copy.node_id == node_id for copy in self.copies)


class Orders(Struct, frozen=True):
    """What the servers tell the host `node_id` about one of its copies."""

    node_id: str
    pair: Pair
    wanted: bool = False
    """Whether this copy should be primary, provided that it is current."""
    doubted_since: int = 0
    """The index of the restore or recovery that makes `pair` untrustworthy, or 0. The host must then neither store
    `pair` nor act on it."""
    recalled: bool = False
    """Whether the servers have had this host's stored pair since `doubted_since`."""
