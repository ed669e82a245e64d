"""A node notices that its event loop stood still."""

from __future__ import annotations

import asyncio
import time

from tests.process.agents import until
from volstore.http.server.request_metrics import Histogram, sample_delays


async def test_a_long_turn_shows_as_a_delay() -> None:
    delays = Histogram()
    sampling = asyncio.create_task(sample_delays(delays))
    await until(lambda: delays.count)
    asyncio.get_running_loop().call_soon(time.sleep, 0.15)
    await until(lambda: delays.longest >= 0.1)
    sampling.cancel()
