"""The Python client keeps its word when the member that it talks to is killed."""

import asyncio
import signal
import sys
from asyncio.subprocess import PIPE
from pathlib import Path

import aiohttp

from tests.process.agents import START_LIMIT, add_plugin, agents, formed, until, volume
from volstore.client import Client, Connection, Volume, members_of
from volstore.client.blocking import SyncClient

WRITERS = 4


async def test_a_killed_member_costs_no_write_does_none_twice_and_ends_no_watch(tmp_path: Path) -> None:
    async with aiohttp.ClientSession() as session:
        with agents(tmp_path, 3) as nodes:
            for node in nodes:
                node.start()
            await add_plugin(session, (await formed(session, nodes)).url)
            lost = nodes[0]  # the only address that is given
            known = SyncClient(Connection(lost.url), patience=0)
            await until(lambda: len(members_of(known)) == 3, what="the addresses of all members")
            async with Client(Connection(lost.url), patience=120.0) as client:
                written = [0] * WRITERS
                enough = asyncio.Event()

                async def write(number: int) -> None:
                    """A volume comes and goes; to remove it twice would fail with a 404."""
                    while not enough.is_set():
                        await client.register(volume(f"v{number}"))
                        await client.deregister(f"v{number}")
                        written[number] += 1

                watched = client.watch(Volume, "last")
                assert await anext(watched) is None
                async with asyncio.TaskGroup() as writers:
                    coming = writers.create_task(anext(watched))
                    for number in range(WRITERS):
                        writers.create_task(write(number))
                    await until(lambda: min(written) > 3, what="writes")
                    lost.kill()
                    before = list(written)
                    await until(
                        lambda: all(now > then + 3 for now, then in zip(written, before, strict=True)),
                        what="writes through other members",
                    )
                    enough.set()
                    await client.register(volume("last"))
                assert coming.result() is not None
                assert [one.id for one in await client.find(Volume)] == ["last"]


async def test_without_a_majority_commands_say_so_and_stale_reads_work(tmp_path: Path) -> None:
    async def command(*words: str) -> tuple[int | None, str, str]:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "volstore", *words, f"--address={address}", stdout=PIPE, stderr=PIPE
        )
        out, complaints = await process.communicate()
        return process.returncode, out.decode(), complaints.decode()

    async with aiohttp.ClientSession() as session:
        with agents(tmp_path, 3) as nodes:
            for node in nodes:
                node.start()
            await add_plugin(session, (await formed(session, nodes)).url)
            address = ",".join(node.url for node in nodes)
            async with Client(Connection(nodes[1].url)) as client:
                await client.register(volume("kept"))
            nodes[0].send(signal.SIGSTOP)
            nodes[2].kill()
            refused = await command("volume", "status")
            assert (refused[0], "No cluster leader" in refused[2]) == (1, True), refused
            for words in (("volume", "status"), ("volume", "status", "kept"), ("volume", "export")):
                code, out, complaints = await command(*words, "--stale")
                assert (code, "kept" in out) == (0, True), complaints
                assert complaints.count("has no leader, so its answers may be out of date") == 1
            words = ("events", "--stale", "--index=0", "--topic=CSIVolume", f"--address={address}")
            following = await asyncio.create_subprocess_exec(sys.executable, "-m", "volstore", *words, stdout=PIPE)
            try:
                assert b"kept: registered" in await asyncio.wait_for(following.stdout.readline(), START_LIMIT)
            finally:
                following.kill()
                await following.communicate()
            async with Client(Connection(address)) as client:
                assert [one.id for one in await client.find(Volume, stale=True)] == ["kept"]
