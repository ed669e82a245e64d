"""A volume's life on the console, from its class to its deletion, with its usage, standbys and operations."""

import re

import pytest
from playwright.sync_api import Page, expect

from tests.registry.ui.fleet import HOSTILE
from tests.registry.ui.helpers import card, fits_everybody, host, page, phones, press, submit
from tests.registry.ui.hosts import GIB, Host, send

__all__ = ["host", "page", "phones"]

pytestmark = pytest.mark.timeout(300)


def test_a_volume_is_created_grown_copied_and_deleted(page: Page, host: Host) -> None:
    state, refusal = page.locator(".head p"), page.get_by_role("dialog").get_by_role("alert")
    page.goto("#/classes/fast")
    expect(state).to_have_text(HOSTILE)
    press(page, "Create volume")
    for size in "2", "1,5GiB":
        submit(page, {"Volume ID": "db", "Size": size})
        expect(refusal).to_contain_text(f"“{size}” is not a size")
    fits_everybody(page, "create")
    submit(page, {"Size": "1.5 GiB"})
    expect(state).to_have_text("Being created")
    expect(card(page, "Operations")).to_contain_text("Creating the disk, by node db-1")
    assert host.answer()["capacity_range"]["required_bytes"] == 1.5 * GIB
    expect(card(page, "Snapshots")).to_contain_text("every 6h, kept for 7d, from class fast")

    press(page, "Grow")
    submit(page, {"New size": "1GiB"})
    expect(refusal).to_contain_text("It has 1.5 GiB already")
    submit(page, {"New size": "2GiB"})
    host.answer()
    expect(card(page, "Details")).to_contain_text("Capacity2 GiB")
    expect(card(page, "History")).to_contain_text("capacity 1.5 GiB → 2 GiB")

    press(page, "Take snapshot")
    submit(page, {"Name": "monday"})
    host.answer()
    press(card(page, "Snapshots"), "New volume")
    submit(page, {"Volume ID": "db"})
    expect(refusal).to_contain_text("Volume db exists already")
    submit(page, {"Volume ID": "restored"})
    assert host.answer()["volume_content_source"]["snapshot"]["snapshot_id"] in host.driver.snapshots
    expect(card(page, "Details")).to_contain_text("From snapshot")

    press(page.locator(".head"), "Delete")
    expect(page.get_by_role("dialog")).to_contain_text("use Deregister instead")
    page.keyboard.insert_text("db")
    expect(page.get_by_role("button", name="Delete volume and data")).to_be_disabled()
    submit(page, {"Type restored": "restored"})
    expect(state).to_have_text("Being deleted")
    host.answer()
    expect(state).to_contain_text("Deleted")
    assert [name for name in host.driver.names() if name.startswith("restored")] == []

    page.goto("#/snapshots?search=monday")
    expect(page.locator("tbody tr")).to_have_count(1)
    fits_everybody(page, "snapshots")
    press(page, "Delete")
    submit(page, {"Type monday": "monday"})
    host.answer()
    expect(page.get_by_text("Nothing found")).to_be_visible()
    assert host.driver.snapshots == {}
    page.goto("#/events?search=monday")
    for line in "db: snapshot monday created", "db: deleting the snapshot, by node", "db: snapshot monday deleted":
        page.get_by_role("searchbox").fill(line.removeprefix("db: "))
        expect(page.locator(".events li").first).to_contain_text(line)


def test_a_volume_is_protected_reverted_deleted_and_restored(page: Page, host: Host) -> None:
    state, head = page.locator(".head p"), page.locator(".head")
    send(host.url, "class/safe", {"PluginID": "nvme", "DefaultSize": GIB, "KeepDeleted": "24h"})
    host.create("orders", "safe")
    page.goto("#/volumes/default/orders")
    press(head, "Protect")
    press(page, "Protect it")
    expect(head.get_by_role("button", name="Delete")).to_have_attribute("aria-disabled", "true")
    press(head, "Unprotect")
    press(page, "Lift the protection")

    press(page, "Take snapshot")
    submit(page, {"Name": "friday"})
    host.answer()
    press(card(page, "Snapshots"), "Revert")
    submit(page, {"Type orders": "orders"})
    expect(state).to_have_text("Being reverted")
    host.answer()
    expect(card(page, "Former disks")).to_contain_text(re.compile("reverted.*In the bin.*will be destroyed on"))
    fits_everybody(page, "reverted")

    press(head, "Delete")
    expect(page.get_by_role("dialog")).to_contain_text("It stays in the bin for 1d")
    submit(page, {"Type orders": "orders"})
    expect(state).to_contain_text("it can be restored")
    page.goto("#/bin?search=orders")
    expect(page.locator("tbody tr")).to_have_count(2)
    fits_everybody(page, "bin")
    press(page.get_by_role("row", name="deleted"), "Restore")
    submit(page, {"Volume ID": "orders"})
    expect(card(page, "History")).to_contain_text("restored")

    press(card(page, "Former disks"), "Delete")
    page.get_by_label("Despite its snapshots").check()
    submit(page, {"Type orders": "orders"})
    expect(card(page, "Former disks")).to_contain_text("Being destroyed")
    expect(state).not_to_contain_text("Being deleted")
    host.answer()
    expect(card(page, "Former disks")).to_have_count(0)


def test_the_bin_shows_a_kept_volume_and_one_that_may_lack_files(page: Page, host: Host) -> None:
    send(host.url, "class/binned", {"PluginID": "nvme", "DefaultSize": GIB, "KeepDeleted": "24h"})
    for id in "slip-kept", "slip-torn":
        host.create(id, "binned")
    send(host.url, "volume/csi/slip-kept", method="DELETE")
    for place in "delete", "bin?detach=true":
        send(host.url, f"volume/csi/slip-torn/{place}", method="DELETE")
    host.answer("FAILED_PRECONDITION", "a file is append-only")
    page.goto("#/bin?search=slip-")
    kept, torn = (page.get_by_role("row", name=id) for id in ("slip-kept", "slip-torn"))
    expect(kept).to_contain_text(re.compile("deregistered.*Kept.*stays until you delete it"))
    expect(torn).to_contain_text(re.compile("append-only.*Files may be missing"))
    fits_everybody(page, "bin-of-both")

    press(kept, "Delete")
    submit(page, {"Type slip-kept": "slip-kept"})
    expect(kept).to_contain_text("In the bin")
    press(torn, "Restore")
    expect(page.get_by_role("dialog")).to_contain_text("Files may be missing")
    submit(page, {"Volume ID": "slip-back"})
    expect(card(page, "History")).to_contain_text("restored")


def test_an_operation_is_cancelled_and_its_leak_stands_out_until_it_is_dismissed(page: Page, host: Host) -> None:
    send(host.url, "volume/csi/stuck/create?detach=true", {"Volumes": [{"ID": "stuck", "Class": "fast"}]})
    page.goto("#/operations")
    press(card(page, "Under way"), "Cancel")
    press(page, "Cancel the operation")
    expect(card(page, "Under way")).to_contain_text("Cancelling")
    host.answer("DEADLINE_EXCEEDED")
    expect(card(page, "Under way")).to_contain_text("Clean up after stuck")
    host.answer("PERMISSION_DENIED", HOSTILE)
    expect(page.locator(".leaked")).to_contain_text(re.compile("that nothing lists.*onerror"))
    fits_everybody(page, "leaked")
    press(page, "Dismiss")
    submit(page, {"Type": page.locator("dialog label code").inner_text()})
    expect(page.locator(".leaked")).to_have_count(0)


def test_a_volume_shows_its_usage_and_standbys_and_moves_to_one(page: Page, host: Host) -> None:
    other = Host(host.url, 2, "db-2", "nvme")
    host.create("held", "fast")
    host.queue_for("held")
    host.mount("held", 100)
    other.queue_for("held")
    host.measure("held", 0.955, "the disk has bad sectors")
    page.goto("#/volumes/default/held")
    expect(card(page, "Usage")).to_contain_text(re.compile(r"978 MiB of 1 GiB \(95%\).*21,480 of.*bad sectors.*Nearly"))
    queue = card(page, "Holder and standbys").get_by_role("listitem")
    expect(queue).to_contain_text(["Holderdb-1", "Standby 1db-2"])
    fits_everybody(page, "standbys")
    page.goto("#/")
    expect(card(page, "Used space")).to_contain_text("978 MiBin 1 mounted volume1 nearly full")
    expect(card(page, "Volumes with a recent backup")).to_be_in_viewport()
    page.go_back()
    press(page, "Move here")
    press(page, "Move")
    expect(card(page, "Claims")).to_contain_text("is being unmounted")


def test_fences_their_devices_and_a_pause_are_seen(page: Page, host: Host) -> None:
    fence = {"ID": "f", "NodeID": host.id, "NodeName": "db-1", "Program": "fence_ipmilan", "State": "off"}
    page.route("**/v1/fences?*", lambda route: route.fulfill(json=[fence | {"Proof": "db-2 saw it off"}]))
    send(host.url, f"node/{host.id}/fence-device", {"Program": "fence_ipmilan", "Options": {"password": "hush"}})
    page.goto("#/failover")
    expect(card(page, "Fences")).to_contain_text("Confirmed offdb-2 saw it off")
    expect(card(page, "Fence devices")).to_contain_text("db-1fence_ipmilan")
    press(page, "Pause failover")
    submit(page, {"Reason": "new switch"})
    expect(page.locator(".warning")).to_contain_text("paused (new switch)")
    fits_everybody(page, "failover")
    page.goto("#/")
    expect(page.locator(".problems")).to_contain_text("Failover is paused (new switch)")
    page.go_back()
    press(page, "Resume failover")
    press(page, "Resume")
    expect(page.locator(".warning")).to_have_count(0)
    send(host.url, f"node/{host.id}/fence-device", method="DELETE")


def test_a_host_volume_is_found_and_its_node_shows_it(page: Page, host: Host) -> None:
    modes = [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]
    volume = {"Name": "build-cache", "NodeID": host.id, "HostPath": "/srv/cache", "RequestedCapabilities": modes}
    send(host.url, "volume/host/register", {"Volume": volume})
    page.goto("#/nodes")
    expect(page.get_by_role("row", name="db-1")).to_contain_text("1 of 1 plugin healthy")
    page.get_by_role("link", name="1 host volume").click()
    expect(page.locator("tbody tr")).to_contain_text([re.compile("build-cache.*db-1")])
    page.keyboard.press("Control+k")
    page.keyboard.insert_text("build-c")
    page.get_by_role("option", name="build-cache").click()
    expect(card(page, "Details")).to_contain_text("/srv/cache")
    fits_everybody(page, "host-volume")
    page.get_by_role("link", name="db-1").click()
    expect(card(page, "Host volumes")).to_contain_text("build-cache")


def test_the_overview_shows_the_last_backup_and_its_restore(page: Page, host: Host) -> None:
    page.goto("#/")
    expect(card(page, "Registry backup")).to_contain_text("None")
    backup = page.request.get("/v1/operator/snapshot").body()
    expect(card(page, "Registry backup").locator("time")).to_be_visible()
    restored = page.request.put("/v1/operator/snapshot", data=backup)
    assert restored.ok, restored.text()
    expect(card(page, "What happened last")).to_contain_text("A backup was restored")
