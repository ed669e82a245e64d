"""The replicated plugin on a model of LVM, for the suite that tests every plugin."""

import asyncio
from contextlib import asynccontextmanager

from tests.hosts.plugins.replicated.model import modelled


@asynccontextmanager
async def served(folder, monkeypatch):
    yield (await asyncio.to_thread(modelled(folder, monkeypatch).set_up)).calls
