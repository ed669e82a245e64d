"""A client is told if the cluster has never had its index, but not by a server that merely lags."""

import pytest

from tests.registry.api.events.listening import listen
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.http.server import pipeline
from volstore.registry.http.server.pipeline import UNKNOWN_INDEX

VOLUMES = "/v1/volumes?type=csi"
MODES = ("consistent", "stale", "max_stale=1m")


@pytest.fixture
async def index(api):
    await api.report_node()
    return await api.register("a", "b")


@pytest.fixture
def lagging(api, index, monkeypatch):
    """The cluster's index. The server gets the last entry only with its next linearizable read."""
    barrier = api.registry.barrier

    async def catch_up(*, stale, **times):
        if not stale and api.registry.state.index == index:
            api.registry.apply(DeregisterVolume("default", "a"))
        return await barrier(stale=stale, **times)

    monkeypatch.setattr(api.registry, "barrier", catch_up)
    return index + 1


async def test_a_stream_says_so_and_goes_on_from_the_present(api, index):
    async with listen(api, "index=66&topic=CSIVolume") as stream:
        missed = {"From": 1, "To": index, "UnknownIndex": 65}
        assert await stream.told() == {"Events": [], "Index": index, "Missed": missed}
        index = await api.register("new")
        assert (await stream.told())["Index"] == index


async def test_a_stream_at_a_server_that_lags_tells_nothing_twice(api, lagging):
    async with listen(api, f"index={lagging + 1}&topic=CSIVolume") as stream:
        assert [await stream.line(), await stream.line()] == [{}, {}]
        assert await api.register("new") == lagging + 1
        assert await stream.summaries(1) == [("CSIVolume", "new", "registered")]


@pytest.mark.parametrize("mode", MODES)
async def test_changes_since_then_are_refused(api, index, mode):
    status, _, text = await api.get(f"{VOLUMES}&changes=true&index={index + 1}&{mode}")
    assert (status, text) == (410, f"this cluster has never had index {index + 1}: read the whole list again")


@pytest.mark.parametrize("mode", MODES)
async def test_a_blocking_query_gets_the_present_state_early(api, index, mode, monkeypatch):
    monkeypatch.setattr(pipeline, "UNKNOWN_INDEX_WAIT", 0.01)
    status, headers, rows = await api.get(f"{VOLUMES}&index=65&wait=10m&{mode}")
    assert (status, len(rows), headers["X-Nomad-Index"], headers[UNKNOWN_INDEX]) == (200, 2, str(index), "65")


@pytest.mark.parametrize("mode", MODES)
async def test_a_server_that_lags_catches_up_first(api, lagging, mode):
    status, headers, _ = await api.get(f"{VOLUMES}&changes=true&index={lagging}&wait=50ms&{mode}")
    assert (status, headers["X-Nomad-Index"], UNKNOWN_INDEX in headers) == (200, str(lagging), False)


async def test_without_a_leader_a_server_cannot_tell(api, index):
    api.registry.cut_off = True
    status, headers, _ = await api.get(f"{VOLUMES}&changes=true&index=65&wait=10ms&stale")
    assert (status, UNKNOWN_INDEX in headers) == (200, False)
    async with listen(api, "index=66&stale") as stream:
        assert [await stream.line(), await stream.line()] == [{}, {}]


async def test_the_index_of_an_empty_cluster_is_known(api):
    index = (await api.get(VOLUMES))[1]["X-Nomad-Index"]
    status, headers, _ = await api.get(f"{VOLUMES}&changes=true&index={index}&wait=1ms")
    assert (status, UNKNOWN_INDEX in headers) == (200, False)
