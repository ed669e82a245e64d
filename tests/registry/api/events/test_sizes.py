"""The buffer counts what its entries hold while nobody renders them."""

import tracemalloc

from tests.registry.http.conftest import Api
from volstore.registry.core.nodes.commands import SetNodeStatus


async def test_the_plugins_that_a_nodes_status_changes_count(api: Api) -> None:
    plugins = {f"p{n}": {"Healthy": True, "NodeInfo": {"ID": "s"}} for n in range(7)}
    assert (await api.do("PUT", "/v1/node/n", json={"Status": "ready", "CSINodePlugins": plugins}))[0] == 200
    registry = api.registry
    tracemalloc.start()
    try:
        for status in ("down", "ready") * 200:
            registry.apply(SetNodeStatus("n", status))
        counted, full = registry.events.bytes, tracemalloc.get_traced_memory()[0]
        registry.events.install(registry.state.index)
        held = full - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert counted / 2 < held <= counted
