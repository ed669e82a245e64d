"""A herd waits for a list, goes on to another node when its own is gone, and is gone itself when it is healed."""

from pathlib import Path

from tests.process.agents import until
from tests.registry.http.conftest import Api
from tests.registry.http.conftest import api as api
from volstore.drill.faults.herd import Herd
from volstore.drill.targets.local_server import LocalServer
from volstore.drill.targets.target import Fault, FaultKind, TargetServer


async def test_a_herd_watches_at_a_node_that_answers_until_it_is_healed(api: Api, tmp_path: Path) -> None:
    urls = {"s1": "http://127.0.0.1:1", "s2": api.url}  # nobody listens at the first
    nodes = {
        name: LocalServer(TargetServer(name, url), tmp_path, tmp_path / name, tmp_path / "log", {})
        for name, url in urls.items()
    }
    herd, fault = Herd(nodes, dict, lambda pid: None), Fault(FaultKind.HERD, ("s1",), watchers=5)
    await herd.do(fault)
    await until(lambda: len(api.registry.watch) == 5)
    await herd.heal(fault)
    await herd.heal(fault)
    await until(lambda: not len(api.registry.watch))
