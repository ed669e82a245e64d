"""A scrape doesn't wait for a census that takes long."""

import asyncio
from types import SimpleNamespace

import pytest

from volstore.metrics import gauge
from volstore.registry.api.operator import cluster


@pytest.mark.parametrize(("is_sorted", "names"), [(True, ["own", "checked"]), (False, ["own"])])
async def test_a_scrape_has_the_servers_own_metrics_while_the_volumes_are_sorted(monkeypatch, is_sorted, names):
    async def catch_up(registry):
        if not is_sorted:
            await asyncio.Event().wait()

    monkeypatch.setattr(cluster, "catch_up", catch_up)
    monkeypatch.setattr(cluster, "_CENSUS_SECONDS", 0)
    found = await cluster._available(
        SimpleNamespace(), lambda: [gauge("own", "", 1)], lambda: [gauge("checked", "", 1)]
    )
    assert [family.name for family in found] == [f"volstore_{name}" for name in names]
