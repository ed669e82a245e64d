"""Helpers that the tests of blocking queries share."""

import asyncio
from typing import Any

from tests.process.agents import until
from tests.registry.http.conftest import Api

READ = "/v1/volume/csi/v"
LIST = "/v1/volumes?type=csi"


async def waiting(api: Api, path: str, *, count: int = 1) -> asyncio.Task[Any]:
    """The request of `path`, once it waits."""
    before = len(api.registry.watch)
    separator = "&" if "?" in path else "?"
    task = asyncio.create_task(api.get(f"{path}{separator}index={api.registry.state.index}&wait=1m"))
    await until(lambda: len(api.registry.watch) == before + count or task.done())
    assert not task.done(), task.result()
    return task
