"""A node notices that its event loop stood still."""

import asyncio
import time

import pytest

from tests.process.agents import until
from volstore.registry.http.server.request_metrics import Histogram, sample_delays


async def test_a_long_turn_shows_as_a_delay() -> None:
    delays = Histogram()
    sampling = asyncio.create_task(sample_delays(delays))
    await until(lambda: delays.count)
    asyncio.get_running_loop().call_soon(time.sleep, 0.25)
    await until(lambda: delays.longest >= 0.1)
    sampling.cancel()


async def test_a_loop_at_rest_is_woken_rarely_and_a_busy_one_often(monkeypatch: pytest.MonkeyPatch) -> None:
    worked, sleeps = 0.0, []
    shares = [0.0, 0.01, 0.5, 0.5, 0.01]

    async def sleep(seconds: float) -> None:
        nonlocal worked
        sleeps.append(seconds)
        if not shares:
            raise asyncio.CancelledError
        worked += shares.pop(0) * seconds

    with monkeypatch.context() as patch:
        patch.setattr(asyncio, "sleep", sleep)
        patch.setattr(time, "thread_time", lambda: worked)
        with pytest.raises(asyncio.CancelledError):
            await sample_delays(Histogram())
    assert sleeps == [0.02, 0.1, 0.1, 0.02, 0.02, 0.1]
