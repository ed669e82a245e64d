"""A dialog changes only what it has shown, and behaves well when it is slow, left, or clicked twice."""

import pytest
from playwright.sync_api import expect

from tests.registry.core.lifecycle.driver import Driver
from tests.registry.ui.helpers import card, host, page, phones, press, submit
from tests.registry.ui.hosts import GIB, Host, send

__all__ = ["host", "page", "phones"]

pytestmark = pytest.mark.timeout(300)


def read(host, path):
    return send(host.url, path, method="GET")


def put_class(host, name, keep):
    send(host.url, f"class/{name}", {"PluginID": "nvme", "DefaultSize": GIB, "KeepDeleted": keep})


def opened(page, host, id, button, keep="24h"):
    """Creates a volume with a class of its own, and opens one of its dialogs."""
    put_class(host, id, keep)
    host.create(id, id)
    page.goto(f"#/volumes/default/{id}")
    if button:
        press(page.locator("main"), button)
    return page.get_by_role("dialog")


def register(host, id, plugin="nvme", **more):
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    send(host.url, f"volume/csi/{id}", {"ID": id, "PluginID": plugin, "ExternalID": f"disk-{id}"} | modes | more)


def test_delete_spares_a_later_volume_of_the_same_id(page, host):
    dialog = opened(page, host, "twice", "Delete")
    send(host.url, "volume/csi/twice/delete", method="DELETE")
    host.create("twice", "twice")
    submit(page, {"Type twice": "twice"})
    expect(dialog.get_by_role("alert")).to_contain_text("Volume twice has been removed since you read it")
    assert read(host, "volume/csi/twice/disk")["Operations"] == []


def test_delete_is_refused_once_the_promised_bin_is_gone(page, host):
    dialog = opened(page, host, "promised", "Delete")
    expect(dialog).to_contain_text("It stays in the bin for 1d")
    put_class(host, "promised", "0")
    submit(page, {"Type promised": "promised"})
    expect(dialog.get_by_role("alert")).to_contain_text("would now be destroyed at once")
    assert read(host, "volume/csi/promised/disk")["Operations"] == []
    put_class(host, "promised", "24h")
    page.keyboard.press("Enter")
    expect(page.locator(".head p")).to_contain_text("it can be restored")


def test_a_new_namespace_replaces_none(page, host):
    before = read(host, "namespace/default")
    page.goto("#/namespaces")
    press(page, "Create a namespace")
    submit(page, {"Name": "default", "Description": "mine"})
    name = page.get_by_role("dialog").get_by_label("Name")
    expect(name).to_have_attribute("aria-invalid", "true")
    expect(page.locator(".labelled").first).to_contain_text("Namespace default exists already")
    assert read(host, "namespace/default") == before
    submit(page, {"Name": "fresh"})
    expect(page.get_by_role("row", name="fresh")).to_contain_text("mine")


def test_a_schedule_does_not_undo_that_of_another_tab(page, host):
    Host(host.url, 3, "db-3", "timed", Driver())  # Nobody answers its calls for the scheduled snapshots.
    register(host, "planned", "timed")
    page.goto("#/volumes/default/planned")
    dialog, path = page.get_by_role("dialog"), "volume/csi/planned/schedule"
    send(host.url, path, {"Every": "6h", "Keep": "7d"})
    expect(card(page, "Snapshots")).to_contain_text("kept for 7d")
    press(page, "Edit schedule")
    send(host.url, path, {"Every": "6h", "Keep": "90d"})
    submit(page, {"Take a snapshot every": "12h"})
    expect(dialog.get_by_role("alert")).to_contain_text("changed the schedule to every 6h, kept for 90d")
    assert read(host, path)["Every"] == "6h0m0s"
    expect(dialog.get_by_label("Keep snapshots for")).to_have_value("90d")
    press(dialog, "Save")
    expect(card(page, "Snapshots")).to_contain_text("every 12h, kept for 90d")


def test_a_snapshot_whose_deletion_fails_shows_the_error(page, host):
    opened(page, host, "stubborn", "")
    host.snapshot("stubborn", "sticks")
    page.goto("#/snapshots?search=sticks")
    expect(page.locator("tbody tr")).to_have_count(1)
    press(page.locator("tbody"), "Delete")
    submit(page, {"Type sticks": "sticks"})
    host.answer("FAILED_PRECONDITION", "a clone depends on it")
    expect(page.get_by_role("dialog")).to_contain_text("a clone depends on it")


def test_cancel_stops_a_slow_save_and_keeps_what_was_typed(page, host):
    dialog, held = opened(page, host, "slow", "Edit schedule"), []
    page.route("**/schedule?*if=*", lambda route: held.append(route))
    with page.expect_request("**/schedule?*if=*"):
        submit(page, {"Take a snapshot every": "1h", "Keep snapshots for": "1d"})
    with page.expect_event("requestfailed", lambda request: request.method == "PUT"):
        press(dialog, "Cancel")
    expect(dialog.get_by_role("alert")).to_contain_text("Stopped")
    expect(dialog.get_by_label("Keep snapshots for")).to_have_value("1d")
    press(dialog, "Cancel")
    expect(dialog).to_have_count(0)
    assert read(host, "volume/csi/slow/schedule")["Every"] == ""


def test_back_closes_a_dialog(page, host):
    page.goto("#/namespaces")
    dialog = opened(page, host, "left", "Delete")
    expect(dialog).to_be_visible()
    page.go_back()
    expect(dialog).to_have_count(0)


def test_the_second_half_of_a_double_click_confirms_nothing(page, host):
    dialog = opened(page, host, "clicked", "Protect")
    page.evaluate("addEventListener('submit', () => (window.submitted = true), true)")
    dialog.get_by_role("button", name="Protect it").hover()
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    assert not page.evaluate("window.submitted")
    press(dialog, "Protect it")
    expect(page.get_by_role("button", name="Unprotect")).to_be_visible()


def test_several_volumes_are_deregistered_except_one_that_was_replaced(page, host):
    for id in "bulk-1", "bulk-2":
        register(host, id)
    page.goto("#/volumes?search=bulk-")
    expect(page.locator("tbody tr")).to_have_count(2)
    for box in page.locator("tbody").get_by_role("checkbox").all():
        box.check()
    press(page, "Deregister")
    send(host.url, "volume/csi/bulk-2", method="DELETE")
    register(host, "bulk-2")
    submit(page, {"Type deregister": "deregister 2 volumes"})
    expect(page.get_by_role("dialog").get_by_role("status")).to_have_text("1 of 2 done, 1 failed.")
    assert [row["ID"] for row in read(host, "volumes?type=csi&prefix=bulk-")] == ["bulk-2"]


def test_delete_is_not_offered_if_the_plugin_cannot_delete(page, host):
    Host(host.url, 2, "db-2", "bare")
    register(host, "lasting", "bare")
    page.goto("#/volumes/default/lasting")
    expect(page.get_by_role("button", name="Deregister")).to_be_visible()
    delete = page.get_by_role("button", name="Delete", exact=True)
    expect(delete).to_have_count(0)
    send(host.url, "volume/csi/lasting", method="DELETE")
    expect(card(page, "Former disks").get_by_role("button", name="Restore")).to_be_visible()
    expect(delete).to_have_count(0)


def test_a_dialog_without_a_condition_neither_opens_nor_writes(page, host):
    page.goto("#/namespaces")
    said = page.evaluate("""async () => {
      const main = document.querySelector('script[type=module]').src
      const [{ confirm }, { OWN }] = await Promise.all(
        ['action', 'conditions'].map((name) => import(new URL(`parts/${name}.js`, main))),
      )
      const act = (_, write) => write('namespace/forgetful', { method: 'PUT', body: {} })
      const question = { title: 'New', consequence: [], does: 'Do it', act }
      confirm({ ...question, about: OWN })
      try {
        confirm(question)
      } catch (error) {
        return error.message
      }
    }""")
    assert "has no condition" in said
    press(page, "Do it")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("has no condition")
    assert "forgetful" not in [row["Name"] for row in read(host, "namespaces")]


def test_the_bin_shows_labels(page, host):
    Host(host.url, 2, "db-2", "bare")
    register(host, "tagged", "bare", Meta={"team": "shop"})
    send(host.url, "volume/csi/tagged", method="DELETE")
    page.goto("#/bin?search=tagged")
    expect(page.get_by_role("row", name="tagged")).to_contain_text("team=shop")
