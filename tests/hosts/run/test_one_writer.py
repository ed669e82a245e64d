"""A service on a volume for many writers runs once, even if it leaves a container behind."""

import pytest

from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.reconcile.helpers import container, told
from tests.hosts.run.runs import Service, pair

__all__ = ["pair"]
pytestmark = needs_root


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


@pytest.fixture
def on_nfs(tmp_path_factory):
    """Two hosts whose plugin attaches nothing, and so lets both mount a volume."""
    with fleet_of(tmp_path_factory.mktemp("shared"), attaches=False) as fleet:
        hosts = fleet.host("a"), fleet.host("b")
        for host in hosts:
            host.start()
        yield [host.ready() for host in hosts]


def test_an_automatic_volume_for_many_writers_is_mounted_on_one_host(on_nfs):
    a, b = on_nfs
    fleet, path = a.fleet, "/v1/volume/csi/shared/failover"
    fleet.volume("shared", "multi-node-multi-writer")
    for host in on_nfs:
        fleet.ask("PUT", f"/v1/node/{host.id}/fence-device", {"Program": "fence_none", "Options": {"plug": host.name}})
        host.mount(volume="shared")
    done = Service(fleet, "shared", None).volstore("volume", "failover", "shared", "automatic")
    assert (done.returncode, "unmount it on all hosts but one" in done.stderr) == (1, True), done.stderr
    b.unmount(volume="shared")
    fleet.ask("PUT", path, {"Failover": "automatic"})
    refused = str(list(told(b, Do="mount", Volume="shared", Wait=0)))
    assert "an automatic volume takes writers on one node at a time" in refused
    a.unmount(volume="shared")
    b.mount(volume="shared")
    b.unmount(volume="shared")
