"""The event stream of real agents that are killed: every reader gets every event once, from any member."""

import asyncio
import json
import os
import random
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.process.agents import Agent, add_plugin, agents, formed, get, leader, until, volume

KILLS = 20
VOLUMES = 7
PACE = 0.02
"""Seconds between two changes."""
CHANGES = 60
"""For each kill: more than the others' logs keep for the killed node. Writers that went on for as long as nodes take to
start would cost most of the test's time."""
LINE_BYTES = 16 * 1024
"""More than a line has."""
_INDEX = re.compile(rb'"Index":(\d+),"Time"[^\n]*\n')
PATIENCE = 120.0
"""Seconds for what three starting processes and three readers have to do on a machine that is busy with other tests."""


class Reader:
    """`volstore events --json` as a user starts it, with one member's address."""

    def __init__(self, folder: Path, name: str, url: str) -> None:
        self._file = folder / f"{name}.events"
        self._complaints = folder / f"{name}.stderr"
        command = [sys.executable, "-m", "volstore", "events", "--json", "--index=0", "--topic=CSIVolume"]
        with self._file.open("wb") as out, self._complaints.open("wb") as complaints:
            self.process = subprocess.Popen([*command, f"--address={url}"], stdout=out, stderr=complaints)

    def lines(self) -> list[Any]:
        whole, _, _ = self._file.read_bytes().rpartition(b"\n")
        return [json.loads(line) for line in whole.split(b"\n") if line]

    def newest(self) -> int:
        """The index of its last line; 0 before the first."""
        with self._file.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - LINE_BYTES))
            indexes = _INDEX.findall(file.read())
        return int(indexes[-1]) if indexes else 0

    def events(self) -> list[tuple[int, str]]:
        return [(line["Index"], event["Key"]) for line in self.lines() for event in line["Events"]]

    def stop(self) -> int:
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(20)

    def end(self) -> None:
        """Whatever happened: nothing is left."""
        self.process.kill()
        self.process.wait()

    def complaints(self) -> str:
        return self._complaints.read_text()


async def _write(
    session: aiohttp.ClientSession, nodes: list[Agent], turns: asyncio.Semaphore, acknowledged: dict[int, str]
) -> None:
    """In each turn change a volume, at one node after the other, until it is cancelled."""
    for number in count():
        await turns.acquire()
        id, node = f"v{number % VOLUMES}", nodes[number % len(nodes)]
        body = {"Volumes": [volume(id, Context={"change": str(number)})]}
        try:
            async with session.put(f"{node.url}/v1/volume/csi/{id}", json=body) as response:
                response.raise_for_status()
                acknowledged[int(response.headers["X-Nomad-Index"])] = id
        except aiohttp.ClientError, TimeoutError:
            turns.release()
        await asyncio.sleep(PACE)


def _grew(acknowledged: dict[int, str], count: int) -> Callable[[], bool]:
    return lambda: len(acknowledged) >= count


@pytest.mark.timeout(900)
async def test_three_readers_hear_every_event_once_through_twenty_kills(tmp_path: Path) -> None:
    """A killed node returns from a snapshot, its own or the leader's, and so without what was before."""
    chance = random.Random(11)
    flags = ["--snapshot-threshold", "40", "--snapshot-trailing-entries", "5"]
    with agents(tmp_path, 3, *flags) as nodes, ExitStack() as ending:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=10)) as session:
            for node in nodes:
                node.start()
            await formed(session, nodes)
            await add_plugin(session, nodes[0].url)
            readers = [Reader(tmp_path, f"r{number}", node.url) for number, node in enumerate(nodes)]
            for reader in readers:
                ending.callback(reader.end)
            acknowledged: dict[int, str] = {}
            turns = asyncio.Semaphore(CHANGES)
            writing = asyncio.create_task(_write(session, nodes, turns, acknowledged))
            try:
                await until(lambda: all(reader.newest() for reader in readers), PATIENCE, "all readers hear something")
                for kill in range(KILLS):
                    await until(partial(_led, session, nodes), PATIENCE, "a leader")
                    # A reader that sleeps through the restarts of all three servers is rightly told of a gap.
                    await until(_heard(readers, max(acknowledged, default=0)), PATIENCE, "readers keep up")
                    victim = nodes[chance.randrange(3)] if kill % 3 else await leader(session, nodes)
                    for _ in range(CHANGES):
                        turns.release()
                    await until(_grew(acknowledged, len(acknowledged) + 2), PATIENCE, "writes are under way")
                    victim.kill()
                    await until(
                        _grew(acknowledged, len(acknowledged) + chance.randrange(5, 40)), PATIENCE, "writes go on"
                    )
                    victim.start()
                    await until(partial(_caught_up, session, victim, acknowledged), PATIENCE, "the killed node is back")
                await until(_grew(acknowledged, CHANGES * (KILLS + 1)), PATIENCE, "all is written")
            finally:
                writing.cancel()
                await asyncio.gather(writing, return_exceptions=True)
            last = max(acknowledged)
            await until(_heard(readers, last), PATIENCE, "readers catch up")
            heard = [reader.events() for reader in readers]
            assert [reader.stop() for reader in readers] == [130, 130, 130]
    assert heard[0] == heard[1] == heard[2], [reader.complaints() for reader in readers]
    indexes = [index for index, _ in heard[0]]
    assert indexes == sorted(set(indexes))
    assert acknowledged.items() <= set(heard[0])
    assert not any("Missed" in line for reader in readers for line in reader.lines())


def _heard(readers, index):
    return lambda: all(reader.newest() >= index for reader in readers)


async def _led(session: aiohttp.ClientSession, nodes: list[Agent]) -> bool:
    """Whether any node knows a leader."""
    for node in nodes:
        with suppress(aiohttp.ClientError, TimeoutError):
            if (await get(session, f"{node.url}/v1/status/leader"))[0] == 200:
                return True
    return False


async def _caught_up(session: aiohttp.ClientSession, node: Agent, acknowledged: dict[int, str]) -> bool:
    """Whether the node answers, and is no more than a few commands behind."""
    try:
        _, told = await get(session, f"{node.url}/v1/operator/node")
    except aiohttp.ClientError, TimeoutError:
        return False
    return int(told["fsm_index"]) > max(acknowledged) - 20
