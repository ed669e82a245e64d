"""Waits for what happens on the test's own event loop. For other processes, `tests.process.agents.until` asks less
often."""

import asyncio


async def eventually(condition):
    async with asyncio.timeout(120):
        while not condition():  # noqa: ASYNC110  # nothing announces that the condition holds
            await asyncio.sleep(0.01)
