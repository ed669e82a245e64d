"""Keeps the census of volumes and the storages' ledgers current, without holding up the event loop.

A check does the work that is still due before it reads them, but in one go. After a start, a restore or a bulk load,
that would take seconds. So whoever runs the checks first awaits `catch_up`.
"""

from __future__ import annotations

import asyncio
import time

import structlog

from volstore.core.usage import ledgers
from volstore.core.usage.storages import storages
from volstore.http import toolkit as http

EVERY = 1.0
"""A server catches up at this interval, in seconds, so that a request finds little left to do."""
_AFTER_A_FAULT = 60.0

_log = structlog.get_logger("volstore.health")


async def catch_up(registry: http.Registry) -> None:
    """Return when no work is due. Nothing is awaited after the last step, so the caller finds none either."""
    while True:
        state, until = registry.state, time.perf_counter() + http.SLICE
        found = storages(registry.storage, state, time.monotonic())
        while is_due := ledgers.step(state, found):
            if time.perf_counter() > until:
                break
        if not is_due:
            return
        await asyncio.sleep(0)


async def try_to_catch_up(registry: http.Registry) -> bool:
    """As `catch_up`, for a background task. All servers sort the same volumes, so a fault in a sorting would end them
    all. Such a fault is therefore only logged, and the result is false."""
    try:
        await catch_up(registry)
    except Exception as error:
        _log.error("health_not_read", exc_info=error)
        return False
    return True


async def keep_up(registry: http.Registry) -> None:
    while True:
        has_worked = await try_to_catch_up(registry)
        await asyncio.sleep(EVERY if has_worked else _AFTER_A_FAULT)
