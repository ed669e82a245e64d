"""The row of a replicated disk."""

from __future__ import annotations

from volstore.core.store.frozen import Frozen
from volstore.protocol.replicas import Pair


class ReplicatedDisk(Frozen, frozen=True, kw_only=True):
    """A disk with two copies. Like an attachment, the row belongs to the disk and not to a volume's name, so it stays
    while the volume is kept or in the bin."""

    plugin_id: str
    external_id: str
    port: int
    minor: int
    """The number of the DRBD device. It is the same on both hosts, and so is the port."""
    secret: str
    size: int
    pair: Pair
    trusted_at: int
    """The index at which `pair` was last known to be the newest. A later restore or recovery puts it in doubt."""
    recalled_at: int = 0
    """The index of the restore or recovery to which `recalled_by` belongs."""
    recalled_by: tuple[str, ...] = ()
    """The nodes that have sent the pair which they had stored (doubt.py)."""

    def __repr__(self) -> str:
        """Leave out the secret."""
        return f"ReplicatedDisk({self.plugin_id}, {self.external_id}, {self.pair})"

    @property
    def key(self) -> tuple[str, str]:
        return self.plugin_id, self.external_id
