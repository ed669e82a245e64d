"""The node's interface for its parts. Each part gets this, and the few other parts that it works with."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

from cluster.net.rate_limit import Logger, RateLimitedLog
from cluster.options import Options
from cluster.raft.engine import Engine
from cluster.raft.messages import Frame


class MemberContext(Protocol):
    """Don't store `engine`: after a disk failure the node replaces it. `running` is false once the node has stopped."""

    options: Options
    engine: Engine
    loop: asyncio.AbstractEventLoop
    running: bool
    log: Logger
    limited: RateLimitedLog

    def send(self, peer: str, frame: Frame) -> bool:
        """Queue a message; False when it was dropped: not connected, or its queue is full."""
        ...

    def step(self, work: Callable[..., None], *arguments: Any) -> None:
        """Run `work` on the engine, then all phases of `FollowUp`."""
        ...

    def soon(self, work: Callable[[], None]) -> None:
        """Run `work` in the next turn of the loop; an exception in it ends the node."""
        ...

    def fail(self, error: BaseException) -> None:
        """End the node."""
        ...
