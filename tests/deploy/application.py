"""A program that writes, watches and follows events through the Python client, and checks what it gets."""

import asyncio
import itertools
from concurrent.futures import Future
from contextlib import aclosing, asynccontextmanager
from threading import Thread

from tests.process.agents import until, volume
from volstore.client import Client, SyncClient, Volume

_FOR_EVER = 3600.0
"""With this time limit, only the client's probes can free a request from a silent server."""


class Application:
    """Its volume comes and goes, so a write that took effect twice would be refused. `blocks` selects SyncClient."""

    def __init__(self, name, connection, *, blocks):
        self._name, self._connection, self._blocks = name, connection, blocks
        self._written = self._watched = self._followed = 0
        self._last = None
        """The round with which all parts end."""

    async def goes_on(self):
        """Return once a write that has begun after this call has been seen by the watch and by the event stream."""
        wanted = self._written + 2
        await until(lambda: min(self._written, self._watched, self._followed) >= wanted, what=f"{self._name} goes on")

    @asynccontextmanager
    async def running(self):
        async with Client(self._connection, _FOR_EVER) as client, asyncio.TaskGroup() as parts:
            self._client = SyncClient(self._connection, _FOR_EVER) if self._blocks else client
            await self._call("register", volume(f"{self._name}-round", Name="0"))
            first = (await self._call("read", Volume, f"{self._name}-round")).modify_index
            for part in (self._write(), self._watch(), self._follow(first)):
                parts.create_task(part)
            yield
            self._last = self._written + 2

    async def _call(self, method, *arguments, **named):
        function = getattr(self._client, method)
        return await (_in_thread(function, *arguments, **named) if self._blocks else function(*arguments, **named))

    async def _each(self, items):
        try:
            while True:
                yield await (_in_thread(next, items) if self._blocks else anext(items))
        finally:
            await (_in_thread(items.close) if self._blocks else items.aclose())

    async def _write(self):
        while self._written != self._last:
            await self._call("register", volume(self._name), create_only=True)
            await self._call("deregister", self._name)
            await self._call("register", volume(f"{self._name}-round", Name=str(self._written + 1)))
            self._written += 1
            await asyncio.sleep(0.05)

    async def _watch(self):
        async with aclosing(self._each(self._client.watch(Volume, f"{self._name}-round"))) as changes:
            while self._watched != self._last:
                seen = int((await anext(changes)).name)
                assert seen >= self._watched
                self._watched = seen

    async def _follow(self, index):
        expected = itertools.cycle(("registered", "deregistered"))
        async with aclosing(self._each(self._client.events(f"CSIVolume:{self._name}", index=index))) as lines:
            while self._followed != self._last:
                for _ in range(2):
                    [event] = (await anext(lines))["Events"]
                    assert event["Summary"].startswith(next(expected))
                self._followed += 1


async def _in_thread(function, *arguments, **named):
    """A pool's threads would keep the tests from ending if a watch hangs."""
    result = Future()

    def run():
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(function(*arguments, **named))
            except Exception as error:
                result.set_exception(error)

    Thread(target=run, daemon=True).start()
    return await asyncio.wrap_future(result)
