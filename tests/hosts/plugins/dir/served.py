"""The directory plugin, for the suite that tests every plugin."""

from contextlib import asynccontextmanager

from volstore.hosts.plugins.dir.plugin import DirPlugin


@asynccontextmanager
async def served(folder, monkeypatch):
    yield DirPlugin(folder, "h1").answers()
