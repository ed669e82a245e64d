"""Drivers with odd texts, or with a service that doesn't work, stall no node and give away no secret."""

import json
from typing import Any

import msgspec
import pytest

from tests.hosts.csi.driver import SECRET, Fault
from tests.hosts.csi.fleet import Fleet
from tests.hosts.csi.world import PLUGIN, World, attachment, claim, needs_root, until
from tests.hosts.node.helpers import one_host
from volstore.hosts.csi.calls import CallFailed
from volstore.hosts.node import registration
from volstore.hosts.node.plugins.plugins import BadDriver, Plugin, take_fingerprint
from volstore.hosts.node.reconcile import observe
from volstore.hosts.node.reconcile.paths import Paths, VolumeKey
from volstore.hosts.node.settings import PluginSettings
from volstore.linux.mounts.mountinfo import MountTable
from volstore.registry.api.nodes.body import FINGERPRINT
from volstore.registry.http.server.settings import HttpSettings


class Says:
    """A driver with both services. `changes`: answers or errors by call."""

    def __init__(self, **changes: dict[str, Any] | CallFailed) -> None:
        self._answers = {
            "GetPluginInfo": {"name": "odd.csi.test"},
            "GetPluginCapabilities": {"capabilities": [{"service": {"type": "CONTROLLER_SERVICE"}}]},
            **changes,
        }

    async def call(self, name: str, request: dict[str, Any], *, timeout_seconds: float) -> dict[str, Any]:
        answer = self._answers.get(name, {})
        if isinstance(answer, CallFailed):
            raise answer
        return answer


@pytest.mark.parametrize("text", ["1.2\n", "1.2\n\x1b[0m" * 100, "\U0001f4be" * 4096], ids=["line", "lines", "long"])
async def test_any_version_and_health_can_be_registered(text: str) -> None:
    seen = await take_fingerprint(Says(GetPluginInfo={"name": "odd.csi.test", "vendor_version": text}))
    plugin = Plugin(PLUGIN, PluginSettings("/x.sock"), lambda id: None)
    plugin.why_not = text
    assert FINGERPRINT.read(registration._common(plugin, seen)).provider_version.startswith(text[:3])


async def test_a_huge_topology_spoils_only_its_plugin() -> None:
    with pytest.raises(BadDriver, match="accessible_topology has at most"):
        await take_fingerprint(Says(NodeGetInfo={"accessible_topology": {"segments": {"zone": "x" * 70_000}}}))


def test_long_errors_of_many_volumes_fit_into_one_report() -> None:
    desired = {VolumeKey(PLUGIN, f"v{n}"): attachment(claim(), external_id=f"v{n}") for n in range(1000)}
    waits = dict.fromkeys(desired, dict.fromkeys(("", "a1"), "failed: " + "\U0001f4be" * 4096))
    report = observe.report(
        MountTable([]), Paths(), {}, desired, waits, boot_id="b", work_index=1, is_device=lambda path: False
    )
    assert len(json.dumps(msgspec.to_builtins(report))) < HttpSettings().max_body_bytes
    assert all(one.error.startswith("failed: ") for one in report.attachments)


@needs_root
@pytest.mark.parametrize("call", ["NodeUnpublishVolume", "NodeUnstageVolume"])
def test_a_secret_of_an_earlier_call_is_blanked_out(world: World, call: str) -> None:
    world.volume()
    world.start_driver(Fault(call=call, kind="fails", times=99, text=f"it was mounted with {SECRET} and pass=word"))
    world.start_agent()
    world.want(attachment(claim(), secrets={"password": SECRET}, mount_flags=["pass=word"]))
    world.published()
    world.want(attachment(claim(released=True), state="leaving", mount_flags=["pass=word"]))
    assert "with [secret] and [secret]" in until(world.error, "it has failed")
    assert SECRET not in world.log.read_text()


@needs_root
def test_a_failed_mount_says_that_its_call_may_still_come(fleet: Fleet) -> None:
    host = one_host(fleet)
    # The second try's error is final, and ends the wait. It repeats, because new work may bring a further try first.
    fleet.faults(
        Fault(call="NodeStageVolume", kind="fails", code="CANCELLED"),
        Fault(call="NodeStageVolume", kind="fails", code="NOT_FOUND", times=1000),
    )
    last = host.run("mount", "db1", str(host.user / "db1"))[2].splitlines()[-1]
    assert last.endswith((observe.COMING, "volstore mounts shows how far that is")), last


async def test_a_controller_needs_no_working_node_service() -> None:
    driver = Says(NodeGetInfo=CallFailed("NodeGetInfo", "INTERNAL", "this is no machine of our cloud"))
    seen = await take_fingerprint(driver, as_node=False)
    assert (seen.controller, seen.node) == (True, False)


@needs_root
def test_a_host_registers_only_the_service_that_works_there(fleet: Fleet) -> None:
    """Otherwise a host without the storage's credentials may be chosen for every attach."""
    worker, controller = fleet.host("h1"), fleet.host("h2")
    for host, flag in ((worker, "--node-only"), (controller, "--controller-only")):
        host.start_driver()
        host.start_agent(flag, PLUGIN)
    until(lambda: fleet.node(controller.id).get("CSIControllerPlugins"), controller.text)
    worker.ready()
    assert not fleet.node(worker.id)["CSIControllerPlugins"]
    assert not fleet.node(controller.id)["CSINodePlugins"]
    fleet.volume()
    assert (worker.mount() / "data").read_text() == "precious"
