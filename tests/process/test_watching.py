"""`-watch` as a user has it, on a terminal and in a pipe, while its node is killed."""

import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import aiohttp
import pytest

from tests.process.agents import Agent, add_plugin, agents, formed, until, volume
from volstore.client import Connection, SyncClient, members_of
from volstore.terminal.output import echo
from volstore.terminal.watching import _NotingClient, _Watch

WATCH = [sys.executable, "-m", "volstore", "volume", "status", "-watch"]


async def register(session: aiohttp.ClientSession, node: Agent, id: str) -> None:
    async with session.put(f"{node.url}/v1/volume/csi/{id}", json={"Volumes": [volume(id)]}) as answer:
        assert answer.status == 200, await answer.text()


class Terminal:
    """All that a process wrote to a terminal."""

    def __init__(self, descriptor: int) -> None:
        self.written = b""
        self._descriptor = descriptor
        self._reader = Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        try:
            while chunk := os.read(self._descriptor, 65536):
                self.written += chunk
        except OSError:  # the other end is closed
            pass

    def end(self) -> str:
        self._reader.join()
        return self.written.decode()


@contextmanager
def watching_into(out: Path, complaints: Path, url: str) -> Iterator[subprocess.Popen[bytes]]:
    environment = {**os.environ, "VOLSTORE_ADDR": url}
    with out.open("wb") as stdout, complaints.open("wb") as stderr:
        process = subprocess.Popen([*WATCH, "-t", "{{len .}}"], stdout=stdout, stderr=stderr, env=environment)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextmanager
def on_a_terminal(url: str) -> Iterator[tuple[subprocess.Popen[bytes], Terminal]]:
    ours, theirs = pty.openpty()
    environment = {**os.environ, "TERM": "xterm", "VOLSTORE_ADDR": url}
    process = subprocess.Popen(WATCH, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)
    os.close(theirs)
    try:
        yield process, Terminal(ours)
    finally:
        process.kill()
        process.wait()
        os.close(ours)


async def test_a_terminal_shows_what_changes_in_its_place_also_after_its_node_restarted(tmp_path: Path) -> None:
    async with aiohttp.ClientSession() as session:
        with agents(tmp_path, 1) as [node]:
            node.start()
            await add_plugin(session, node.url)
            with on_a_terminal(node.url) as (watching, terminal):
                await until(lambda: b"No CSI volumes" in terminal.written, what="the first state")
                await register(session, node, "first")
                await until(lambda: b"first" in terminal.written, what="a change")
                node.kill()
                await until(lambda: f"# lost {node.url}; ".encode() in terminal.written, what="the loss")
                node.start()
                await until(lambda: b"# found a server again" in terminal.written, what="the node again")
                await register(session, node, "second")
                await until(lambda: b"second" in terminal.written, what="a change after the restart")
                watching.send_signal(signal.SIGINT)
                assert watching.wait() == 130
                shown = terminal.end()
    assert "Traceback" not in shown
    assert "\x1b[1A" in shown  # the cursor goes up, over the last state
    assert shown.endswith("\x1b[?25h")  # and is visible again


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_pipe_gets_each_state_once_also_from_another_member(tmp_path: Path, fault: signal.Signals) -> None:
    async with aiohttp.ClientSession() as session:
        with agents(tmp_path, 3) as nodes:
            for node in nodes:
                node.start()
            await add_plugin(session, (await formed(session, nodes)).url)
            await register(session, nodes[1], "first")
            client = SyncClient(Connection(nodes[0].url), patience=0)
            await until(lambda: len(members_of(client)) == 3, what="the addresses of all members")
            out, complaints = tmp_path / "out", tmp_path / "complaints"
            with watching_into(out, complaints, nodes[0].url) as watching:
                await until(lambda: out.read_text() == "1\n", what="the first state")
                nodes[0].send(fault)
                await formed(session, nodes[1:])
                await register(session, nodes[1], "second")
                await until(lambda: out.read_text() == "1\n2\n", what="a change, from the other member")
                watching.send_signal(signal.SIGINT)
                assert watching.wait() == 130


async def test_the_other_members_are_known_once_the_first_state_shows(tmp_path: Path) -> None:
    """A node that died right then was waited for without end."""

    class Found(Exception):
        pass

    class Killing:
        def draw(self, text: str, complaints: str) -> None:
            if text != f"{nodes[0].name}\n":
                raise Found
            nodes[0].kill()

        def say(self, text: str) -> None:
            pass

    with agents(tmp_path, 3) as nodes:
        for node in nodes:
            node.start()
        client = SyncClient(Connection(nodes[0].url), patience=0)
        async with aiohttp.ClientSession() as session:
            await formed(session, nodes)
        await until(lambda: len(members_of(client)) == 3, what="the addresses of all members")

        def show(asked: SyncClient) -> None:
            echo(asked.get("/v1/operator/node")["name"])

        with pytest.raises(Found):
            _Watch(show, Killing(), _NotingClient(client.connection, stale=False)).follow()
