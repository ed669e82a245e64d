"""The LVM plugin on a model of a local volume group, for the suite that tests every plugin."""

from contextlib import asynccontextmanager

from tests.hosts.plugins.lvm.conftest import modelled
from volstore.hosts.plugins.lvm.plugin import answers
from volstore.hosts.plugins.lvm.storage import Storage


@asynccontextmanager
async def served(folder, monkeypatch):
    modelled(folder, monkeypatch)
    storage = Storage("vg", shared=False, locks=folder / "locks", node_socket=folder / "node.sock")
    await storage.open()
    yield answers(storage, "h1")
