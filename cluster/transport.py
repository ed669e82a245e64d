"""Connections between members, for applications that use them without a log."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from cluster.net import transport
from cluster.net.frames import encode
from cluster.net.greeting import Admit
from cluster.net.links import OutgoingLink
from cluster.net.transport import Frame, FrameError, Identity, PeerInfo, TransportLimits

__all__ = ["Frame", "FrameError", "Identity", "PeerInfo", "PeerStats", "Transport", "TransportLimits"]

_LOOK_AGAIN = 0.001
"""Seconds between two checks of whether a full queue has room again."""


@dataclass(slots=True)
class PeerStats:
    """The counters of one peer.

    `dropped` counts the frames that `send` didn't take. `connects` and `refused` count this member's calls that the
    peer accepted and refused.
    """

    frames_out: int = 0
    bytes_out: int = 0
    frames_in: int = 0
    bytes_in: int = 0
    dropped: int = 0
    connects: int = 0
    refused: int = 0


class Transport(transport.Transport):
    """The log's transport, with counters in `stats` and a way to wait for room. The log itself needs neither."""

    def __init__(
        self,
        *,
        admit: Admit,
        on_message: Callable[[str, Frame], None],
        on_refused: Callable[[str, str], None] | None = None,
        **others: Any,
    ) -> None:
        """`admit(name, incarnation, meta)` returns the reason to refuse a peer, or None.

        `on_refused(peer, reason)` is called when a peer refuses this member. The other arguments go to the base class.
        """
        self.stats: dict[str, PeerStats] = {}

        def received(peer: str, frame: Frame) -> None:
            stats = self._stats_of(peer)
            stats.frames_in += 1
            stats.bytes_in += len(encode(frame, self._frames))
            on_message(peer, frame)

        def refused(peer: str, reason: str, who: Identity | None) -> None:
            self._stats_of(peer).refused += 1
            if on_refused is not None:
                on_refused(peer, reason)

        super().__init__(admission=lambda: admit, on_message=received, on_refused=refused, **others)

    def set_peers(self, peers: Mapping[str, str]) -> None:
        super().set_peers(peers)
        self.stats = {name: self._stats_of(name) for name in peers}

    def send(self, peer: str, frame: Frame, *, at_once: bool = False) -> bool:
        stats, taken = self._stats_of(peer), super().send(peer, frame, at_once=at_once)
        if taken:
            stats.frames_out += 1
            stats.bytes_out += len(self._encoded[1])
        else:
            stats.dropped += 1
        return taken

    def queued_bytes(self, peer: str) -> int:
        """Bytes that the kernel hasn't taken yet; 0 when not connected."""
        link = self._pairs.outgoing(peer)
        return 0 if link is None else link.queued

    async def writable(self, peer: str, below_bytes: int) -> None:
        """Wait until at most `below_bytes` are queued. Raises ConnectionError if the connection is missing or lost."""
        link = self._pairs.outgoing(peer)
        while link is not None and link.end is None:
            if link.queued <= below_bytes:
                return
            await asyncio.sleep(_LOOK_AGAIN)
        raise ConnectionError(f"{peer!r} is not connected")

    async def _use_outgoing(self, name: str, link: OutgoingLink) -> None:
        self._stats_of(name).connects += 1
        await super()._use_outgoing(name, link)

    def _stats_of(self, peer: str) -> PeerStats:
        """Return the counters of `peer`. A name that isn't a peer gets new counters, which aren't kept."""
        return self.stats.get(peer) or PeerStats()
