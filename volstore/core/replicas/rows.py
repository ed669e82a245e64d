"""The rows of replicated disks, of what their hosts report, and of copies that wait to be erased."""

from __future__ import annotations

from volstore.core.store.frozen import Frozen
from volstore.protocol.replicas import Copy, Pair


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
    content: str = "ext4"
    """The file system that the disk gets while it is blank, or "block"."""

    def __repr__(self) -> str:
        """Leave out the secret."""
        return f"ReplicatedDisk({self.plugin_id}, {self.external_id}, {self.pair})"

    @property
    def key(self) -> tuple[str, str]:
        return self.plugin_id, self.external_id


class SeenCopy(Frozen, frozen=True, kw_only=True):
    """The stored form of a `CopyReport`, which explains the fields (protocol/replicas.py)."""

    plugin_id: str
    external_id: str
    copy_id: str
    connected: bool = False
    frozen: bool = False
    disk: str = "Diskless"
    percent: int | None = None
    size: int = 0
    fault: str = ""
    detail: str = ""


class HostCopies(Frozen, frozen=True):
    """A host's last report, by the copies' IDs. It stays while the node is down, so it may be old."""

    node_id: str
    copies: dict[str, SeenCopy]


class Retired(Frozen, frozen=True):
    """A copy that was replaced, or whose disk was deleted. The row stays until the host has erased the copy, or until
    its node is removed. The host may still run the copy, so no new disk gets its `port`."""

    plugin_id: str
    external_id: str
    copy: Copy
    port: int

    @property
    def disk(self) -> tuple[str, str]:
        return self.plugin_id, self.external_id
