"""Followers of the log: each sees every line of its level, and holds nobody up."""

import asyncio
import json
from base64 import b64decode

import pytest

from volstore.registry.http.errors import Overloaded
from volstore.registry.server import logs
from volstore.registry.server.logs import MOST_LINES, MOST_TAILS, LogTails


async def test_a_follower_reads_lines_of_its_level_without_colours() -> None:
    tails = LogTails()
    tail = tails.open("warning", framed=False)
    assert tails.tee(None, "info", "unseen") == "unseen"
    tails.tee(None, "warning", "\x1b[33mdisk\x1b[0m slow")
    tails.tee(None, "exception", "broken")
    assert await tail.read() == b"disk slow\nbroken\n"
    waiting = asyncio.create_task(tail.read())
    await asyncio.to_thread(tails.tee, None, "error", "from a thread")
    assert await waiting == b"from a thread\n"
    tail.close()
    tails.tee(None, "error", "nobody listens")


async def test_frames_are_those_of_nomads_client_and_come_also_without_a_line(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs, "ALIVE_EVERY", 0.01)
    tails = LogTails()
    tail = tails.open("debug", framed=True)
    assert json.loads(await tail.read()) == {}
    tails.tee(None, "info", "ready")
    assert b64decode(json.loads(await tail.read())["Data"]) == b"ready\n"


async def test_a_slow_follower_loses_lines_and_is_told_so() -> None:
    tails = LogTails()
    tail = tails.open("debug", framed=False)
    for number in range(MOST_LINES + 7):
        tails.tee(None, "info", str(number))
    lines = (await tail.read()).decode().splitlines()
    assert (lines[0], lines[-2]) == ("0", str(MOST_LINES - 1))
    assert lines[-1] == "# 7 lines were dropped: this follower reads too slowly"


async def test_followers_are_few_and_end_with_the_process() -> None:
    tails = LogTails()
    all_of_them = [tails.open("info", framed=False) for _ in range(MOST_TAILS)]
    with pytest.raises(Overloaded, match="follow this log already"):
        tails.open("info", framed=False)
    tails.end()
    assert [await tail.read() for tail in all_of_them] == [b""] * MOST_TAILS
    all_of_them[0].close()
    tails.open("info", framed=False)
