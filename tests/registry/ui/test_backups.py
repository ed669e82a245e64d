"""The console shows a volume's backups, and restores them."""

import time
from datetime import UTC, datetime

import pytest
from playwright.sync_api import Page, expect

from tests.registry.ui.company import DatedRestic
from tests.registry.ui.helpers import card, fits_everybody, host, page, phones, press, submit
from tests.registry.ui.hosts import Host, send
from tests.registry.ui.looks import PICTURES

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


def test_the_page_of_backups_has_the_target_and_the_next_run_and_begins_with_the_newest(page, host, monkeypatch):
    host.restic = DatedRestic(host.restic.disk_of)
    hours_ahead = datetime.fromtimestamp(time.time() + 11 * 3600, UTC)
    target = {"Target": "/mnt/nas", "At": f"{hours_ahead:%H:%M}", "Every": 6 * 3600 * 10**9}
    send(host.url, "volumes/backups/target?detach=true", target)
    host.answer()
    for id in ("mail", "wiki", "blog"):
        host.create(id, "fast")
    for hours, id in ((3, "mail"), (2, "wiki"), (1, "blog"), (0, "mail")):
        monkeypatch.setattr(host.restic, "age", hours * 3600)
        send(host.url, f"volume/csi/{id}/backup?detach=true")
        host.answer()
    page.goto("#/backups")
    expect(page.locator("tbody .id")).to_contain_text(["mail/", "blog/", "wiki/", "mail/"])
    next_run = datetime.fromtimestamp(hours_ahead.timestamp() - 6 * 3600)
    expect(card(page, "Target and schedule").locator("dd")).to_have_text(
        ["/mnt/nas", "every 6h, kept for 30d, unless a volume has its own schedule", f"{next_run:%Y-%m-%d %H:%M}"]
    )
    fits_everybody(page, "backups")
    page.set_viewport_size({"width": 1280, "height": 800})
    page.screenshot(path=PICTURES / "backups-1280-light.png")

    only_read = page.request.get("/v1/volumes/backups/target").json() | {"ReadOnly": True}
    page.route("**/v1/volumes/backups/target*", lambda route: route.fulfill(json=only_read))
    page.reload()
    expect(card(page, "Target and schedule").locator("dd")).to_have_text(
        ["/mnt/nas", "off, because this cluster only reads the target"]
    )


def test_a_recovered_volume_says_which_settings_have_come_back(page: Page, host: Host) -> None:
    host.create("recovered", "fast")
    notes = ['Volume recovered has these settings back: protected = "true".', "Run `volstore notify setup` again."]
    (made,) = page.request.get("/v1/volumes/operations?volume_id=recovered").json()
    recovery = made | {"Kind": "backup-restore", "Notes": notes}
    page.route("**/v1/volumes/operations*", lambda route: route.fulfill(json=[recovery]))
    page.goto("#/volumes/default/recovered")
    expect(card(page, "Operations").locator(".note")).to_have_text([note.replace("`", "") for note in notes])
    fits_everybody(page, "recovered")
