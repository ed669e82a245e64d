"""What a turn does after the whole host has stood still."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from tests.hosts.run.containers.test_barrier import service_of
from volstore.hosts.run.service import News
from volstore.hosts.run.turn import Turn
from volstore.protocol.offers import Offer


def turn_after(news, *, has_stood_still, storage_seconds=0):
    news.standstills = SimpleNamespace(are_unsettled=has_stood_still)
    service = replace(service_of("true"), storage_seconds=storage_seconds)
    parts = {"holds": {}, "directories": {"db": "/"}, "cgroup": None, "engines": None, "network": None}
    return Turn(service, news, None, SimpleNamespace(output_of=None), prepare=None, **parts)


@pytest.mark.parametrize("has_stood_still", [True, False])
async def test_a_standstill_is_excused_whichever_task_wakes_first(has_stood_still):
    news = News()
    news.note_offer(Offer(frozen={"db": False}, relief="b"))
    turn = turn_after(news, has_stood_still=has_stood_still, storage_seconds=20)
    turn.sickness._storage[0]._began = asyncio.get_running_loop().time() - 600
    assert turn._must_stop() is not has_stood_still


@pytest.mark.parametrize("wait", [Turn._may_start, Turn._may_run])
async def test_no_hook_or_command_starts_after_a_standstill_until_a_server_has_answered(wait):
    turn = turn_after(news := News(), has_stood_still=True)
    turn._barrier.is_clear = True
    may_run = asyncio.create_task(wait(turn))
    await asyncio.sleep(0)
    assert not may_run.done()
    news.standstills.are_unsettled = False
    news.wake()
    assert await may_run
