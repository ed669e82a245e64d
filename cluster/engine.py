"""Exports `Timing`, the heartbeat interval and election time-outs that an application sets in `Options.timing`."""

from cluster.raft.engine import Timing

__all__ = ["Timing"]
