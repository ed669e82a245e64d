"""A service on a volume for many writers runs once, even if it leaves a container behind."""

import pytest

from tests.csi.world import needs_root, until
from tests.node.frontends.test_run import Service, pair
from tests.node.reconcile.test_leaving import container, told

__all__ = ["pair"]
pytestmark = [needs_root, pytest.mark.slow]


@pytest.mark.parametrize("standby", ["waits", "comes later"])
def test_a_container_that_outlives_its_service_keeps_the_volume(pair, tmp_path, standby):
    a, b = pair
    service = Service(a.fleet, standby.replace(" ", "-"), tmp_path)
    a.fleet.volume(service.volume, "multi-node-multi-writer")
    (tmp_path / "inside").mkdir()
    try:
        first = service.start(a)
        service.reaches("a:holding", "a starts")
        if standby == "waits":
            service.start(b)
            service.reaches("a:holding b:waiting", "a starts")
            assert "one node at a time" in str(list(told(b, Do="mount", Volume=service.volume, Wait=0)))
        with container(f"mount --bind {a.user / service.volume} {tmp_path}/inside"):
            first.terminate()
            until(lambda: "stop that container" in str(list(told(a, Do="mounts"))), a.text)
            if standby == "comes later":
                service.start(b)
            until(lambda: "b:waiting" in service.queue(), service.queue)
            assert (service.log(), a.holds(service.volume)) == (["a starts", "a stops"], True)
        until(lambda: service.log() == ["a starts", "a stops", "b starts"], service.errors, 180)
    finally:
        for run in service.runs:
            run.terminate()
        for run in service.runs:
            run.wait(120)
