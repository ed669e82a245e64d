"""The real disk, which an application gives to its `ReplicatedLog`."""

from cluster.storage.disk import RealDisk, RealFile

__all__ = ["RealDisk", "RealFile"]
