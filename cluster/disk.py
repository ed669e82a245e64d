"""Exports the real disk, which an application passes to its `ReplicatedLog`."""

from cluster.storage.disk import RealDisk, RealFile

__all__ = ["RealDisk", "RealFile"]
