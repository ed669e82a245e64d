"""A member's snapshots, for applications that use them alone."""

from cluster.storage.snapshots import Found, Incoming, SnapshotDamaged, SnapshotMeta, SnapshotStore

__all__ = ["Found", "Incoming", "SnapshotDamaged", "SnapshotMeta", "SnapshotStore"]
