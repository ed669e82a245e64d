"""The console shows a volume's backups, and restores them."""

from __future__ import annotations

import time

import pytest
from playwright.sync_api import Page, expect

from tests.ui.helpers import card, fits_everybody, host, page, phones, press, submit
from tests.ui.hosts import Host, send

__all__ = ["host", "page", "phones"]
pytestmark = pytest.mark.timeout(300)


def test_a_backup_is_shown_and_restored(page: Page, host: Host) -> None:
    host.create("db", "fast")
    far_from_now = time.strftime("%H:%M", time.gmtime(time.time() + 12 * 3600))  # No scheduled backup comes between.
    send(host.url, "volumes/backups/target?detach=true", {"Target": "/backups", "At": far_from_now})
    host.answer()
    host.restic.busy.add("db")
    page.goto("#/volumes/default/db")
    expect(card(page, "Backups")).to_contain_text("has no backup yet")
    press(page, "Back up now")
    press(page, "Back it up")
    host.answer()

    expect(card(page, "Backups")).to_contain_text("every 1d, kept for 30d")
    press(card(page, "Backups"), "Revert")
    expect(page.get_by_role("dialog")).to_contain_text("may be damaged")
    submit(page, {"Type db": "db"})
    expect(page.locator("main")).to_contain_text("Being reverted")
    host.answer()
    host.answer()
    expect(card(page, "History")).to_contain_text("reverted to backup db/")

    page.goto("#/backups")
    press(page.get_by_role("row", name="db/"), "New volume")
    submit(page, {"Volume ID": "copy"})
    expect(page.locator("main")).to_contain_text("Being created")
    host.answer()
    host.answer()
    expect(card(page, "History")).to_contain_text("created from backup db/")
    page.goto("#/backups")
    expect(page.get_by_role("row", name="db/")).to_be_visible()

    page.set_viewport_size({"width": 1440, "height": 900})
    page.goto("#/volumes")
    expect(page.get_by_role("columnheader", name="Last backup")).to_be_visible()
    expect(page.get_by_role("row", name="inconsistent")).to_contain_text("db")

    page.goto("#/backups")
    for fails in (True, False):
        host.restic.places["/backups"].is_away = fails
        send(host.url, "volume/csi/copy/backup?detach=true")
        host.answer()
        expect(page.locator(".problems li", has_text="backup of volume copy failed")).to_have_count(int(fails))


def test_a_recovered_volume_says_which_settings_have_come_back(page: Page, host: Host) -> None:
    host.create("recovered", "fast")
    notes = ['Volume recovered has these settings back: protected = "true".', "Run `volstore notify setup` again."]
    (made,) = page.request.get("/v1/volumes/operations?volume_id=recovered").json()
    recovery = made | {"Kind": "backup-restore", "Notes": notes}
    page.route("**/v1/volumes/operations*", lambda route: route.fulfill(json=[recovery]))
    page.goto("#/volumes/default/recovered")
    expect(card(page, "Operations").locator(".note")).to_have_text([note.replace("`", "") for note in notes])
    fits_everybody(page, "recovered")
