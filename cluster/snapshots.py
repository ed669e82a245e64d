"""Exports the store of snapshots, for applications that use it without a `ReplicatedLog`."""

from cluster.storage.snapshots import Found, Incoming, SnapshotDamaged, SnapshotMeta, SnapshotStore

__all__ = ["Found", "Incoming", "SnapshotDamaged", "SnapshotMeta", "SnapshotStore"]
