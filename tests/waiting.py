"""Waits for what happens on the test's own event loop. For other processes, `tests.process.agents.until` asks less
often."""

import asyncio
import time


async def eventually(condition):
    async with asyncio.timeout(120):
        while not condition():  # noqa: ASYNC110  # nothing announces that the condition holds
            await asyncio.sleep(0.01)


def wait_until(condition, seconds=120):
    """For a test that has no event loop."""
    limit = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < limit, "the condition never held"
        time.sleep(0.1)
