"""A stream sleeps through the changes that don't concern it, and misses nothing by that."""

from unittest.mock import patch

import pytest

from tests.process.agents import until
from tests.registry.api.events.listening import listen
from tests.registry.http.conftest import Api
from volstore.registry.api.events.topics import Topics


async def test_changes_for_others_cost_a_stream_nothing_also_after_they_left_the_buffer(api: Api) -> None:
    await api.report_node()
    events = api.registry.events
    async with listen(api, "topic=CSIVolume:db") as stream:
        await until(lambda: events._sleepers.groups)
        events.most_indexes = 2
        with patch.object(Topics, "match", autospec=True, side_effect=Topics.match) as match:
            for number in range(5):
                await api.register(f"other-{number}")
            index = await api.register("db")
            assert (await stream.told())["Index"] == index
        assert match.call_count == 1
        assert events.entry(events.end - 2).rendered is None
    await until(lambda: not events._sleepers.groups and not events._sleepers._by_subject)


async def test_a_snapshot_makes_a_stream_miss_only_what_it_did_not_sleep_through(api: Api) -> None:
    await api.report_node()
    async with listen(api, "topic=CSIVolume:db") as stream:
        index = await api.register("other")
        api.registry.events.install(index + 5)
        assert (await stream.told())["Missed"] == {"From": index + 1, "To": index + 5}


@pytest.mark.parametrize(
    "topic", ["*", "*:v0", "CSIVolume:plugin-id1", "&topic=".join(f"CSIVolume:v{n}" for n in range(20))]
)
async def test_each_way_to_name_a_volume_wakes_its_stream(api: Api, topic: str) -> None:
    await api.report_node()
    async with listen(api, f"topic={topic}&index={api.registry.state.index + 1}") as stream:
        await until(lambda: api.registry.events._sleepers.groups)
        index = await api.register("v0")
        assert (await stream.told())["Index"] == index


@pytest.mark.parametrize("topic", ["Node", "Node:node-2", "*:node-2", "CSIPlugin", "CSIPlugin:plugin-id1"])
async def test_each_way_to_name_a_node_or_its_plugin_wakes_its_stream(api: Api, topic: str) -> None:
    await api.report_node()
    async with listen(api, f"topic={topic}&index={api.registry.state.index + 1}") as stream:
        await until(lambda: api.registry.events._sleepers.groups)
        await api.report_node("node-2")
        assert (await stream.told())["Index"] == api.registry.state.index
