"""The console marks a copy during which files changed, and warns before a revert to it."""

import pytest
from playwright.sync_api import Page, expect

from tests.registry.ui.helpers import card, host, page, phones, press, submit
from tests.registry.ui.hosts import Host
from volstore.protocol.plugin_properties import INCONSISTENT

__all__ = ["host", "page", "phones"]
pytestmark = pytest.mark.timeout(300)


def test_the_mark_follows_a_snapshot_into_its_volume(page: Page, host: Host, monkeypatch) -> None:
    host.create("busy", "fast")
    call = host.driver.call

    def marking(method, request):
        result = call(method, request)
        result.get("snapshot", {})["inconsistent"] = True
        result.get("volume", {})["volume_context"] = {INCONSISTENT: "true"}
        return result

    monkeypatch.setattr(host.driver, "call", marking)
    page.goto("#/volumes/default/busy")
    press(page, "Take snapshot")
    expect(page.get_by_role("dialog")).to_contain_text("not for a running database")
    submit(page, {"Name": "friday"})
    host.answer()
    expect(card(page, "Snapshots")).to_contain_text("Inconsistent")
    page.goto("#/volumes")
    expect(page.get_by_role("row", name="busy")).to_contain_text("inconsistent")

    page.goto("#/volumes/default/busy")
    press(card(page, "Snapshots"), "New volume")
    expect(page.get_by_role("dialog")).to_contain_text("This snapshot is inconsistent")
    page.keyboard.press("Escape")
    press(card(page, "Snapshots"), "Revert")
    expect(page.get_by_role("dialog")).to_contain_text("This snapshot is inconsistent")
    submit(page, {"Type busy": "busy"})
    host.answer()
    expect(page.locator("main")).to_contain_text("Inconsistent copy")
    page.goto("#/snapshots")
    expect(page.get_by_role("row", name="friday")).to_contain_text("Inconsistent")
