"""Callers share a costly search."""

import asyncio
from unittest import mock

import pytest

from volstore.linux.process import processes


async def test_callers_share_a_search_but_none_that_began_before_their_call():
    begun, running, may_end = [], asyncio.Event(), asyncio.Event()

    @processes.SharedSearch
    async def search():
        begun.append(None)
        running.set()
        await may_end.wait()
        return len(begun)

    early = [asyncio.create_task(search()) for _ in range(3)]
    await running.wait()
    late = [asyncio.create_task(search()) for _ in range(3)]
    await asyncio.sleep(0)
    early.pop().cancel()  # the others still get their result
    late.pop(0).cancel()
    may_end.set()
    assert await asyncio.gather(*early, *late) == [1, 1, 2, 2]


async def test_a_search_that_failed_is_made_again():
    search = processes.SharedSearch(mock.AsyncMock(side_effect=[OSError("no"), "found"]))
    with pytest.raises(OSError, match="no"):
        await search()
    assert await search() == "found"
