"""The parts that all pages share: the menu, the focus, refusals, signing out, and the servers' state."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from tests.registry.ui.helpers import card, fits_everybody, press, submit
from tests.registry.ui.outages import READERS
from tests.registry.ui.secured import PHONE, page, profile, registry

__all__ = ["page", "profile", "registry"]

pytestmark = pytest.mark.timeout(300)


def test_a_phones_menu_closes_after_each_choice(page, registry):
    page.set_viewport_size(PHONE)
    page.goto("#/volumes")
    menu = page.get_by_role("navigation", name="Pages", exact=True)
    for choose in (
        lambda: menu.get_by_role("link", name="Volumes").click(),
        lambda: page.keyboard.press("Escape"),
        lambda: press(page.get_by_role("banner"), "Sign in"),
    ):
        press(page, "Menu")
        expect(menu).to_be_visible()
        choose()
        expect(menu).to_be_hidden()
    expect(page.get_by_label("Token")).to_be_focused()


def test_refusals_name_buttons_and_the_focus_never_falls_to_the_body(page, registry):
    registry.register("held", "guarded")
    registry.claim("held", "it's;mine")
    registry.open(page, "#/volumes/default/held")
    expect(page.get_by_role("main")).to_be_focused()
    press(page, "Deregister")
    dialog = page.get_by_role("dialog")
    expect(dialog).not_to_contain_text(re.compile("force", re.IGNORECASE))
    dialog.get_by_label("Type held").fill("held")
    press(dialog, "Deregister")
    expect(dialog.get_by_role("alert")).to_contain_text("press “Take away” on the volume’s page)")
    expect(dialog.get_by_role("alert")).not_to_contain_text(re.compile("validation|volstore"))
    expect(dialog.locator(":focus")).to_have_count(1)

    page.goto("#/volumes/default/guarded")
    press(page, "Deregister")
    registry.site.done("volume", "protect", "guarded")
    submit(page, {"Type guarded": "guarded"})
    expect(dialog.get_by_role("alert")).to_have_text("Volume guarded is protected: press “Unprotect” on its page first")

    page.goto("#/namespaces")
    press(page, "Create a namespace")
    submit(page, {"Name": "my_team"})
    expect(dialog.get_by_label("Name")).to_have_attribute("aria-invalid", "true")
    expect(dialog).to_contain_text("letters, digits and hyphens")
    submit(page, {"Name": " my-team "})
    press(page.get_by_role("row", name="my-team"), "Remove")
    submit(page, {"Type my-team": "my-team"})
    expect(page.get_by_role("row", name="my-team")).to_have_count(0)
    expect(page.get_by_role("main")).to_be_focused()


def test_a_sign_out_reaches_the_tabs_of_a_pasted_token_and_says_that_it_stays_valid(page, registry):
    copy, other = page.context.new_page(), page.context.new_page()
    for tab, token in ((page, ""), (copy, ""), (other, registry.token_for("readers", READERS))):
        registry.open(tab, "#/volumes", token)
    page.get_by_role("button", name="Sign out").click()
    expect(copy.get_by_role("alert")).to_contain_text("you signed out in another tab")
    expect(page.get_by_label("Token")).to_be_visible()
    expect(page.locator(".banner")).to_contain_text("stays valid")
    expect(other.get_by_role("button", name="Sign out")).to_be_visible()
    expect(other.get_by_role("region", name="Cluster").locator("li")).to_have_text(["s1leads"])


def test_a_volume_shows_who_waits_for_it_in_their_order(page, registry):
    registry.register("wanted")
    number = registry.claim("wanted", "first")["Number"]
    path = "/v1/volume/csi/wanted"
    tickets = {holder: registry.client.get(f"{path}/turn", holder=holder)["Ticket"] for holder in ("second", "third")}
    page.set_viewport_size(PHONE)
    with ThreadPoolExecutor() as threads:
        for holder in reversed(tickets):
            threads.submit(registry.client.get, f"{path}/turn", holder=holder, ticket=tickets[holder])
        registry.open(page, "#/volumes/default/wanted")
        expect(card(page, "Waiting for a claim").locator("b")).to_have_text(["second", "third"])
        fits_everybody(page, "waiters")
        registry.client.put(f"{path}/claim", {"Holder": "first", "Number": number, "Mode": "release"})
    expect(card(page, "Waiting for a claim")).to_have_count(0)


def test_a_drained_node_isnt_ready_and_its_tab_has_its_name(page, registry):
    registry.client.put("/v1/node/n1", {"Name": "db-1", "Status": "ready"})
    registry.open(page, "#/nodes/n1")
    expect(page).to_have_title("db-1 · volstore")
    press(page, "Drain")
    submit(page, {"Type db-1": "db-1"})
    expect(page.get_by_role("button", name="End the drain")).to_be_visible()
    expect(page.get_by_role("main")).to_be_focused()
    page.goto("#/nodes?state=Ready")
    expect(page.get_by_text("Nothing found")).to_be_visible()
    expect(page.locator(".head p")).to_be_empty()
