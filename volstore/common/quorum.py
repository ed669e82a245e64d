"""The arithmetic of majorities, and the order of restarts that keeps one."""

from __future__ import annotations

from collections.abc import Iterable


def majority(voters: int) -> int:
    """The votes that a decision needs (Raft §5.2)."""
    return voters // 2 + 1


def may_fail(voters: int) -> int:
    """How many of `voters` may fail while a majority is left."""
    return (voters - 1) // 2


def in_restart_order(servers: Iterable[str], leader: str) -> list[str]:
    """The followers as given, then the leader: so leadership moves once, to a server that was restarted already."""
    return sorted(servers, key=lambda name: name == leader)
