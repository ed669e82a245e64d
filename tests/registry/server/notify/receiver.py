"""A webhook on loopback."""

import asyncio
from contextlib import asynccontextmanager

from aiohttp import web
from aiohttp.test_utils import RawTestServer

SECRET = "planted-topic"


class Receiver:
    """`status` is what it answers. With None it hangs. Like many real receivers, it repeats the URL in its answers."""

    def __init__(self, accepts):
        self.accepts = accepts
        self.url, self.status, self.messages, self.signs_of_life = "", 200, [], 0

    async def handle(self, request):
        if self.status is None:
            await asyncio.Future()
        if self.status == 200 and request.method == "POST":
            if not self.accepts(await request.json()):
                return web.Response(status=400)
            self.messages.append(await request.json())
        self.signs_of_life += request.method == "GET"
        return web.Response(status=self.status, text=self.url, headers={"Location": self.url})


def discord(body):
    """Whether Discord takes this body."""
    return 0 < len(body.get("content", "")) <= 2000


@asynccontextmanager
async def receiving(accepts=bool):
    receiver = Receiver(accepts)
    async with RawTestServer(receiver.handle) as server:
        receiver.url = str(server.make_url(f"/{SECRET}"))
        yield receiver


def program(folder, script):
    path = folder / "tell me"
    path.write_text(f'#!/bin/sh\ncd "{folder}"\n{script}\n')
    path.chmod(0o755)
    return path
