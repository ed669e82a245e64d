"""Bounds the time of one turn of the loop that goes into TLS handshakes.

A handshake takes some milliseconds, and anybody can ask for one. A few hundred at once would hold up a leader for
longer than its followers wait. Handshakes begin in turns (`Scheduler.handshake`), so honest clients don't meet this
bound. It stops those that hold back the last byte of many handshakes, and then send them all.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from typing import ClassVar

from volstore.http.limits.table import HANDSHAKES_IN_A_TURN


def bounded(context: ssl.SSLContext) -> ssl.SSLContext:
    """Give the bound to `context`, and return it. Its connections must belong to one event loop."""
    if not issubclass(context.sslobject_class, _Bounded):
        context.sslobject_class = type("Bounded", (_Bounded, context.sslobject_class), {"spent": []})
    return context


class _Bounded(ssl.SSLObject):
    spent: ClassVar[list[float]]
    """The seconds of each step of a handshake in this turn."""

    def do_handshake(self) -> None:
        asyncio.get_running_loop().call_soon(self.spent.clear)
        if sum(self.spent) >= HANDSHAKES_IN_A_TURN:
            raise ssl.SSLError("too many handshakes at once")
        began = time.thread_time()
        try:
            super().do_handshake()
        finally:
            self.spent.append(time.thread_time() - began)
