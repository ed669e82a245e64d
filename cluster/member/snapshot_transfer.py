"""Sends a snapshot to a member that is too far behind, piece by piece between the heartbeats.

Flow control: one piece is in flight at a time, and the next waits for its acknowledgement. After a lost connection the
transfer resumes where the receiver stands. Pieces carry no commit index (hole 2). The receiver verifies and syncs the
file before it acknowledges the installation (hole 5).
"""

from __future__ import annotations

import asyncio
import errno
import math
from collections.abc import Awaitable, Callable

from cluster.member.applier import Applier
from cluster.member.context import MemberContext
from cluster.raft.messages import Frame
from cluster.storage.journal import JournalFailed
from cluster.storage.snapshots import Incoming, SnapshotDamaged, SnapshotMeta, SnapshotStore

PIECE_BYTES = 128 << 10
FIRST_PATIENCE, MOST_PATIENCE = 2.0, 16.0
"""Seconds to wait for the answer to a piece. A starting receiver may drop a piece silently, so the first try waits
briefly. A slow line needs longer, so each further try waits twice as long."""
_INSTALL_TIMEOUT = 30.0
_REFUSAL_WAITS = 1.0

Send = Callable[[str, Frame], bool]


class Sending:
    """The leader's side of one transfer."""

    def __init__(
        self, store: SnapshotStore, peer: str, term: int, send: Send, patience: float = FIRST_PATIENCE
    ) -> None:
        """`patience`: seconds to wait for the answer to a piece."""
        self.term = term
        self.patience = patience
        self._store = store
        self._peer = peer
        self._send = send
        self._over = False
        self._answer: asyncio.Future[tuple[int, bool]] | None = None
        self._meta: SnapshotMeta | None = None
        self.progress = 0.0

    async def run(self) -> int:
        """Send the newest snapshot. Returns its log index once the member has installed it.

        Raises TimeoutError if the member doesn't answer, ConnectionError after `give_up`, and OSError or JournalError
        if the file can't be read."""
        meta = self._store.latest()
        assert meta is not None, "a log that starts after its beginning has a snapshot"
        self._meta = meta
        # An empty piece asks how much the member has already.
        held, installed = await self._exchange(meta, 0, b"")
        while not installed:
            data = await self._store.read_at(meta, held, PIECE_BYTES)
            held, installed = await self._exchange(meta, held, data)
            self.progress = held / meta.size
        return meta.index

    async def _exchange(self, meta: SnapshotMeta, offset: int, data: bytes) -> tuple[int, bool]:
        if self._over:
            raise ConnectionError("the connection or the leadership is lost")
        self._answer = asyncio.get_running_loop().create_future()
        piece = [
            "snap", self.term, meta.index, meta.term, meta.size, offset, data,
            meta.digest, meta.membership, meta.extra,
        ]  # fmt: skip
        if not self._send(self._peer, piece):
            raise BlockingIOError(errno.EAGAIN, "what waits to be sent to it fills its queue")
        # The answer to the last piece comes after the member has verified and loaded the snapshot, which takes longer.
        timeout = self.patience if offset + len(data) < meta.size else _INSTALL_TIMEOUT
        async with asyncio.timeout(timeout):
            return await self._answer

    @property
    def index(self) -> int | None:
        """Log index of the snapshot; None before one is chosen. The log after it must stay."""
        return self._meta.index if self._meta is not None else None

    def give_up(self) -> None:
        """The piece in flight or its answer is lost: stop waiting for it."""
        self._over = True
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(ConnectionError("the connection or the leadership was lost"))

    def answered(self, index: int, held: int, installed: bool) -> None:
        if self._meta is not None and index == self._meta.index and self._answer and not self._answer.done():
            self._answer.set_result((held, installed))


class Receiving:
    """The receiver's side: takes pieces in order, one at a time."""

    def __init__(
        self,
        host: MemberContext,
        applier: Applier,
        store: SnapshotStore,
        install: Callable[[SnapshotMeta], Awaitable[None]],
    ) -> None:
        """`install` replaces this member's state and log by a complete snapshot on its disk."""
        self._host = host
        self._applier = applier
        self._store = store
        self._install = install
        self._pieces: asyncio.Queue[tuple[str, Frame]] = asyncio.Queue(maxsize=64)
        self._incoming: Incoming | None = None
        self._last_piece_at = -math.inf
        self._refusal = (-math.inf, "")

    def fault(self, now: float) -> str:
        """Why a piece was refused just now; "" if none was. The sender repeats it, so a lasting fault stays."""
        at, reason = self._refusal
        return reason if now - at < 3 * _REFUSAL_WAITS else ""

    def busy(self, now: float) -> bool:
        """Whether a transfer is in progress. It isn't if the sender has gone silent."""
        return self._incoming is not None and now - self._last_piece_at < MOST_PATIENCE

    def piece(self, peer: str, frame: Frame) -> None:
        """Handle one "snap" frame. Drop it if the queue is full: the sender repeats it."""
        if not self._pieces.full():
            self._pieces.put_nowait((peer, frame))

    async def run(self) -> None:
        while True:
            peer, frame = await self._pieces.get()
            try:
                await self._take(peer, *frame[1:])
            except (OSError, JournalFailed) as error:
                self._refused(error)
                # Report no progress, so that the leader sends this piece again. The disk may work by then.
                await asyncio.sleep(_REFUSAL_WAITS)
                _kind, term, index, *_rest = frame
                held = self._incoming.received if self._incoming is not None else 0
                self._host.send(peer, ["snapack", term, index, held, False])

    async def _take(
        self, peer: str, term: int, index: int, snapshot_term: int, size: int, offset: int, data: bytes,
        digest: bytes, membership: bytes, extra: bytes,
    ) -> None:  # fmt: skip
        if self._applier.index >= index:
            self._host.send(peer, ["snapack", term, index, size, True])
            return
        meta = SnapshotMeta(index, snapshot_term, digest, membership, extra, size)
        self._last_piece_at = self._host.loop.time()
        if self._incoming is None or self._incoming.meta != meta:
            self._incoming = await self._store.begin(meta)
        incoming = self._incoming
        held = await incoming.write_at(offset, data) if data else incoming.received
        if held < size:
            self._host.send(peer, ["snapack", term, index, held, False])
            return
        self._incoming = None
        try:
            meta = await incoming.finish()
        except SnapshotDamaged as error:
            self._found_damaged(peer, term, index, error)
            return
        await self._install(meta)
        self._host.send(peer, ["snapack", term, index, size, True])

    def _refused(self, error: Exception) -> None:
        self._refusal = (self._host.loop.time(), str(error))
        self._host.limited.warning(self._host.loop.time(), "snapshot", "snapshot_refused", reason=str(error))

    def _found_damaged(self, peer: str, term: int, index: int, error: SnapshotDamaged) -> None:
        """Discard the file and ask for all of it again (hole 5)."""
        self._refused(error)
        self._host.send(peer, ["snapack", term, index, 0, False])
