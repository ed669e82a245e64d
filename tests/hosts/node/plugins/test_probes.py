"""A driver that runs, and fails its probe or NodeGetInfo, still unmounts. One whose pool starts late is asked again."""

import asyncio

import pytest

from tests.hosts.node.helpers import Family
from volstore.hosts.csi.calls import CallFailed
from volstore.hosts.node.plugins import plugins
from volstore.hosts.node.plugins.plugins import Plugin
from volstore.hosts.node.settings import PluginSettings


class FailsItsProbe(Family):
    def __init__(self, failure):
        super().__init__("democratic")
        self.failure = failure

    async def call(self, name, request, *, timeout_seconds):
        if name == self.failure.call:
            raise self.failure
        return await super().call(name, request, timeout_seconds=timeout_seconds)


@pytest.mark.parametrize(
    ("code", "answered", "unmounts"),
    [
        ("FAILED_PRECONDITION", True, True),
        ("INTERNAL", True, True),
        ("UNAVAILABLE", True, True),
        ("UNAVAILABLE", False, False),
        ("DEADLINE_EXCEEDED", False, False),
        ("NOT_SENT", True, False),
    ],
)
@pytest.mark.parametrize("call", ["Probe", "NodeGetInfo"])
async def test_a_failed_probe_stops_unmounts_only_if_the_driver_does_not_answer(call, code, answered, unmounts):
    changed = asyncio.Event()
    plugin = Plugin("p", PluginSettings("/nowhere.sock"), lambda plugin_id: changed.set())
    plugin.driver = FailsItsProbe(CallFailed(call, code, "no route to the storage", answered=answered))
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(plugin.watch())
        await changed.wait()
        watching.cancel()
    view = plugin.view()
    assert ("no route" in view.why_not, view.stages, not view.why_no_unmount) == (True, True, unmounts)


class StartsItsPoolLate(Family):
    asked = 0

    async def call(self, name, request, *, timeout_seconds):
        answer = await super().call(name, request, timeout_seconds=timeout_seconds)
        if name != "GetPluginInfo":
            return answer
        self.asked += 1
        size = "4096" if self.asked > 2 else ""
        return answer | {"manifest": {"volstore.replicates_on": "10.0.0.1", "volstore.sector_size": size}}

    async def lost(self):
        await asyncio.Event().wait()


async def test_a_plugin_is_asked_until_it_knows_its_sector_size_and_stays_healthy(monkeypatch):
    monkeypatch.setattr(plugins, "LONGEST_DIAL_SECONDS", 0.001)
    changes = asyncio.Queue()

    def note(plugin_id):
        changes.put_nowait((plugin.why_not, plugin.fingerprint.properties.sector_size))

    plugin = Plugin("p", PluginSettings("/nowhere.sock"), note)
    plugin.driver = StartsItsPoolLate("democratic")
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(plugin.watch())
        assert [await changes.get(), await changes.get()] == [("", 0), ("", 4096)]
        watching.cancel()


class GrowsItsPool(StartsItsPoolLate):
    async def call(self, name, request, *, timeout_seconds):
        answer = await super().call(name, request, timeout_seconds=timeout_seconds)
        if name == "GetPluginInfo":
            answer["manifest"] |= {"volstore.sector_size": "512", "volstore.storage": f"{1 + (self.asked > 2)}GiB"}
        return answer


async def test_a_pool_that_has_grown_without_a_restart_is_reported_with_its_new_size(monkeypatch):
    monkeypatch.setattr(plugins, "PROBE_SECONDS", 0.001)
    changes = asyncio.Queue()
    plugin = Plugin("p", PluginSettings("/nowhere.sock"), lambda _: changes.put_nowait(plugin.fingerprint.properties))
    plugin.driver = GrowsItsPool("democratic")
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(plugin.watch())
        assert [(await changes.get()).storage for _ in range(2)] == ["1GiB", "2GiB"]
        watching.cancel()
