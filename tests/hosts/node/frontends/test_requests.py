"""Requests to mount and unmount that fail, are repeated, forced or taken back."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.hosts.csi.driver import SECRET, Fault
from tests.hosts.csi.fleet import Fleet, first_reason
from tests.hosts.csi.world import PLUGIN, needs_root, until
from tests.hosts.node.frontends.helpers import allocations, steps
from tests.hosts.node.helpers import nothing_left, one_host, two_hosts

pytestmark = needs_root


def register(fleet: Fleet, id: str, *modes: str, **fields: Any) -> None:
    capabilities = [{"AccessMode": mode, "AttachmentMode": "file-system"} for mode in modes or ["single-node-writer"]]
    body = {"ID": id, "PluginID": PLUGIN, "RequestedCapabilities": capabilities, "Secrets": {"password": SECRET}}
    assert fleet.ask("PUT", f"/v1/volume/csi/{id}", {"Volumes": [{"Name": id, **body, **fields}]})


def test_a_repeated_mount_that_fails_keeps_the_earlier_claim(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.mount()
    host.kill_agent()
    host.kill_driver()
    for point in reversed(host.target_mounts()):
        subprocess.run(["umount", point], check=True)
    host.start_agent()
    until(lambda: "the claim stays" in host.run("mount", "--wait", "0s", "db1", str(path))[2], host.text)
    waiting = host.popen("mount", "db1", str(path))
    assert "plugin dirs" in first_reason(waiting)
    waiting.kill()
    assert "writable: unmount it first" in host.run("mount", "--ro", "db1", str(path))[2]
    host.start_driver()
    until((path / "data").exists, host.text)
    assert not fleet.shown()["PastClaims"]


def test_a_request_that_gives_up_leaves_the_mount_to_one_that_waits(fleet: Fleet) -> None:
    host = one_host(fleet)
    fleet.faults(Fault(call="NodeStageVolume", kind="fails", times=1000))
    first, second = (host.popen("mount", "db1", str(host.user / "db1")) for _ in range(2))
    for one in (first, second):
        assert "a fault of the test" in first_reason(one)
    first.kill()
    until(lambda: "a fault of the test" in host.run("mounts")[1], "the next attempt has failed")
    fleet.faults()
    host.mount()
    assert second.wait(60) == 0


@pytest.mark.parametrize(
    ("call", "kind"),
    [("NodeUnstageVolume", "fails"), ("NodeUnstageVolume", "hang"), ("NodeUnpublishVolume", "hang")],
)
def test_force_gets_past_a_driver_that_is_alive(fleet: Fleet, call: str, kind: str) -> None:
    fleet.driver_settings.stage_mounts = True
    one, two = two_hosts(fleet)
    one.mount()
    fleet.faults(Fault(call=call, kind=kind, times=1000))
    plain = one.popen("unmount", "db1")
    assert call in first_reason(plain)
    assert [(row["Volume"], call in row["Error"]) for row in json.loads(one.run("mounts", "--json")[1])] in (
        [("db1", True)],
        [("db1", kind == "hang")],  # between two tries
    )
    one.unmount("--force", "--wait", "60s")
    assert not one.holds()
    two.mount("--wait", "60s")
    assert plain.wait(60) == 0


def test_force_ends_a_hanging_mount_but_others_must_wait_for_its_call(fleet: Fleet) -> None:
    one, two = two_hosts(fleet)
    fleet.faults(Fault(call="NodeStageVolume", kind="hang"))
    mounting = one.popen("mount", "db1", str(one.user / "db1"))
    assert " s for NodeStageVolume of plugin dirs" in first_reason(mounting)
    code, _, err = one.run("unmount", "--force", "--wait", "60s", "db1")
    assert (code, "may still mount it" in err) == (0, True), err
    assert "may still mount it" in two.run("mount", "--wait", "0s", "db1", str(two.user / "db1"))[2]


def test_a_restart_before_the_report_of_an_unmount_blocks_nothing(fleet: Fleet) -> None:
    one, two = two_hosts(fleet)
    one.mount()
    fleet.faults(Fault(call="NodeUnstageVolume", kind="delay", seconds=1))
    one.popen("unmount", "db1")
    until(lambda: fleet.calls("NodeUnstageVolume"), "it is being unstaged")
    fleet.servers[0].kill()
    until(lambda: one.run("mounts", "--json")[0] == 0 and "unstage" in one.text(), one.text)
    one.kill_agent()
    fleet.serve()
    one.start_agent()
    two.ready().mount("--wait", "60s")
    nothing_left(one)


@pytest.mark.parametrize("at_path", [True, False])
def test_a_mount_takes_back_an_unmount_that_was_refused(fleet: Fleet, at_path: bool) -> None:
    host = one_host(fleet)
    asked = str(host.user / "db1") if at_path else "-"
    path = Path(host.run("mount", "db1", asked)[1])
    with (path / "data").open("a"):
        waiting = host.popen("unmount", "db1")
        assert "busy" in first_reason(waiting)
        assert host.run("mount", "--wait", "60s", "db1", asked)[:2] == (0, str(path))
        assert "mounted again meanwhile" in waiting.communicate(timeout=60)[1]
    assert (len(fleet.shown()["WriteClaims"]), fleet.shown()["PastClaims"] or {}) == (1, {})
    assert not fleet.calls("NodeUnpublishVolume")
    host.unmount()
    nothing_left(host)


def test_readers_share_a_volume_that_has_a_mode_for_a_writer_too(fleet: Fleet) -> None:
    fleet.driver_settings.attaches = False
    one, two = two_hosts(fleet)
    register(fleet, "site", "single-node-writer", "multi-node-reader-only", ExternalID="db1")
    for host in (one, two):
        host.mount("--ro", "--wait", "60s", volume="site")


@pytest.mark.parametrize("attaches", [True, False])
def test_final_errors_end_the_wait(fleet: Fleet, attaches: bool) -> None:
    fleet.driver_settings.attaches = attaches
    host = one_host(fleet)
    for id, disk, fields in (("typo", "nosuch", {"ExternalID": "nosuch"}), ("bare", "bare", {})):
        (folder := fleet.driver_settings.volumes / disk).mkdir()  # a register asks the driver
        register(fleet, id, **fields)
        folder.rmdir()
    register(fleet, "site", "multi-node-reader-only", ExternalID="db1")
    fleet.faults(Fault(call="ControllerPublishVolume", kind="fails", code="NOT_FOUND"))
    for volume, reason in {"typo": "NOT_FOUND", "bare": "has no external ID", "site": "takes no writers"}.items():
        said = steps(host, Do="mount", Volume=volume, Wait=3600)
        assert reason in said[-1]
        assert said[-1].endswith("its claim is released again") == (volume == "typo")
        assert "staged" not in said
    nothing_left(host)
    assert {one["ClientStatus"] for one in allocations(fleet, host)} == {"complete"}


def test_a_driver_that_allows_one_target_ends_the_wait_for_a_second(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.mount()
    fleet.faults(Fault(call="NodePublishVolume", kind="fails", code="FAILED_PRECONDITION", times=1000))
    assert f"mounted here already ({path})" in steps(host, Do="mount", Volume="db1", ReadOnly=True, Wait=3600)[-1]
    assert (path / "data").exists()


def test_a_path_needs_a_driver_that_mounts_something(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start_driver()
    host.start_agent("--unverified", PLUGIN)
    host.ready()
    fleet.volume()
    fleet.faults(Fault(call="NodePublishVolume", kind="does_nothing"))
    assert "mounted nothing" in steps(host, Do="mount", Volume="db1", Path=str(host.user / "db1"), Wait=3600)[-1]


def test_a_wait_names_the_controllers_call_that_holds_it_up(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start_driver()
    host.start_agent("--controller-calls", f"{PLUGIN}=1")
    host.ready()
    fleet.volume()
    fleet.volume("db2")
    fleet.faults(Fault(call="ControllerPublishVolume", kind="hang"))
    host.popen("mount", "db1", "-")
    until(lambda: fleet.calls("ControllerPublishVolume"), "the first attach hangs")
    waiting = host.popen("mount", "db2", "-")
    assert "ControllerPublishVolume of another volume (operation op-" in first_reason(waiting)


def test_a_mounts_allocation_names_its_volume_and_ends_with_a_drain(fleet: Fleet) -> None:
    host = one_host(fleet)
    host.mount()
    (one,) = allocations(fleet, host)
    assert (one["Name"], one["NodeName"], one["CreateTime"] > 0) == ("mount.db1[0]", "h1", True)
    assert one["Job"]["TaskGroups"][0]["Volumes"]["db1"]["Source"] == "db1"
    fleet.ask("PUT", f"/v1/node/{host.id}/drain", {"DrainSpec": {"Deadline": 0}})
    until(lambda: allocations(fleet, host)[0]["ClientStatus"] == "complete", host.text)
    assert allocations(fleet, host)[0]["CreateTime"] == one["CreateTime"]


def test_an_agent_completes_the_allocation_of_a_mount_that_a_fence_took(fleet: Fleet) -> None:
    host = one_host(fleet)
    host.mount()
    host.kill_agent()
    fleet.ask("PUT", f"/v1/node/{host.id}/fence", {"Force": True})
    host.start_agent()
    until(lambda: allocations(fleet, host)[0]["ClientStatus"] == "complete", host.text)
    assert not host.holds()
