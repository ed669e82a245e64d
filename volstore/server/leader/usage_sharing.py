"""Keeps the servers' figures of usage alike, by questions to the leader (core/usage/board.py)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec

from cluster.api import NoLeader
from volstore.core.usage.board import Board, Exchange

EVERY = 1.0
"""Seconds between two exchanges."""
MARK = b"\xffusage"
"""The beginning of these questions. A heartbeat's is a node's ID, which is UTF-8."""
_DEADLINE = 5.0
_decode = msgspec.msgpack.Decoder(Exchange).decode


def answer(board: Board, question: bytes) -> bytes:
    """The leader's answer; none to a question that it can't read."""
    try:
        asked = _decode(question.removeprefix(MARK))
    except (msgspec.DecodeError, UnicodeDecodeError):
        return b""
    return msgspec.msgpack.encode(board.answer(asked, time.monotonic()))


async def share(board: Board, ask: Callable[[bytes, float], Awaitable[bytes]], is_due: Callable[[], bool]) -> None:
    """Until cancelled. `is_due`: whether this server follows, in a cluster with volumes on nodes."""
    more = False
    while True:
        await asyncio.sleep(0 if more else EVERY)
        more = False
        if is_due():
            question = MARK + msgspec.msgpack.encode(board.question(time.monotonic()))
            with suppress(NoLeader, msgspec.DecodeError):  # an older leader takes it for a heartbeat
                said = await ask(question, asyncio.get_running_loop().time() + _DEADLINE)
                more = board.answered(_decode(said), time.monotonic())
