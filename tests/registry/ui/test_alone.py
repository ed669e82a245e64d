"""A registry without nodes looks whole, and offers only what can work."""

import re

import pytest
from playwright.sync_api import expect

from tests.registry.ui.helpers import card, fits_everybody, press, submit
from tests.registry.ui.secured import PHONE, page, profile, registry

__all__ = ["page", "profile", "registry"]

pytestmark = pytest.mark.timeout(300)

OF_HOSTS = re.compile(r"\b(hosts?|nodes?|copies|fail ?over|snapshots?|services?|class(es)?|mounted)\b", re.IGNORECASE)


def test_volumes_are_free_or_in_use_and_no_page_is_red_or_speaks_of_hosts(page, registry):
    registry.register("free", "held")
    registry.claim("held", "importer")
    registry.open(page, "#/volumes")
    expect(page.locator("tbody .state")).to_have_text(["Free", "In use"])
    expect(page.locator(".head p")).to_have_text("2 volumes.")
    page.get_by_label("Select all on this page").check()
    expect(page.locator(".selection button")).to_have_text(["Protect", "Unprotect", "Deregister", "Clear"])
    menu = page.get_by_role("navigation", name="Pages", exact=True).get_by_role("link")
    expect(menu).to_have_text(["Overview", "Volumes", "Plugins", "Events", "Access"])
    for address in ("", "plugins", "plugins/p", "bin", "register", "access", "volumes", "volumes/default/held"):
        page.goto(f"#/{address}")
        expect(page.locator(".page h1")).to_be_visible()
        expect(page.locator(".bad, .problems, .failure")).to_have_count(0)
        # The access modes are CSI's, and setup has made a token by which a node could join.
        text = re.sub(r"on (one|many) nodes?|joins? (as )?a node", "", page.get_by_role("main").inner_text())
        assert OF_HOSTS.findall(text) == [], text
    expect(page.locator(".head .actions button")).to_have_text(["Change", "Protect", "Deregister"])


def test_the_bin_has_the_newest_first_finds_names_and_labels_and_can_be_emptied(page, registry):
    registry.register("b", Name="Orders", Meta={"owner": "ann"})
    registry.register("a", "c", Meta={"owner": "anna"})
    registry.deregister("a", "c", "b")
    page.set_viewport_size(PHONE)
    registry.open(page, "#/bin")
    ids = page.locator("tbody .id")
    for search, found in (("orders", "b"), ("owner=anna", "ca"), ("owner=ann", "b"), ("", "bca")):
        page.get_by_label("Find in Bin").fill(search)
        expect(ids).to_have_text(list(found))
    fits_everybody(page, "bin-alone")
    expect(page.get_by_role("button", name="Delete")).to_have_count(0)
    press(page.locator("tbody tr").first, "Forget")
    submit(page, {"Type b": "b "})
    expect(ids).to_have_text(["c", "a"])
    press(page, "Forget these 2")
    submit(page, {"Type forget": "forget 2 volumes"})
    expect(page.get_by_role("main")).to_contain_text("The bin is empty")
    expect(page.get_by_role("main")).to_be_focused()


def test_forget_spares_a_volume_that_has_come_to_the_bin_again(page, registry):
    registry.register("again")
    registry.deregister("again")
    registry.open(page, "#/bin?search=again")
    press(page, "Forget")
    registry.register("again", Secrets={"password": "new"})
    registry.deregister("again")
    submit(page, {"Type again": "again"})
    expect(page.get_by_role("dialog")).to_contain_text("Volume again was not forgotten")
    registry.site.done("volume", "restore", "again")
    assert registry.secrets("again") == {"password": "new"}


def test_a_restore_is_resumed_without_a_word_of_failover(page, registry):
    file = registry.site.folder / "saved.snap"
    registry.site.done("operator", "backup", "save", file)
    registry.site.done("operator", "backup", "restore", "--yes", file)
    registry.open(page, "#/failover")
    press(page, "Resume")
    assert OF_HOSTS.findall(page.locator("body").inner_text()) == []
    press(page.get_by_role("dialog"), "Resume")
    expect(page.locator(".head p")).to_have_text("Nothing is paused.")


def test_the_first_node_brings_its_pages_and_an_unhealthy_plugin_is_red(page, registry):
    registry.register("late")
    registry.open(page, "#/volumes/default/late")
    expect(card(page, "Details")).to_be_visible()
    registry.client.put("/v1/node/n", {"Name": "n", "CSINodePlugins": {"p": {"Healthy": False}}})
    try:
        expect(page.locator(".head .state.bad")).to_contain_text("Can’t be mounted")
        expect(page.get_by_role("link", name="Nodes")).to_be_visible()
    finally:
        registry.client.put("/v1/node/n/purge", None)
