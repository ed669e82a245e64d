"""Raft's times, for `Options.timing`."""

from cluster.raft.engine import Timing

__all__ = ["Timing"]
