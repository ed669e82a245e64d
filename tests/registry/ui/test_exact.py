"""Searches, events and histories show exactly what there is."""

import pytest
from playwright.sync_api import expect

from tests.registry.ui.helpers import card
from tests.registry.ui.secured import page, profile, registry

__all__ = ["page", "profile", "registry"]

pytestmark = pytest.mark.timeout(300)

TEAM = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'


def test_a_search_for_an_owner_ticks_no_other_owner_and_says_when_ticks_go(page, registry):
    others = dict.fromkeys("abcd", "x")
    for owner in ("ann", "anna"):
        registry.register(f"of-{owner}", Meta=others | {"owner": owner})
    registry.open(page, "#/volumes")
    page.get_by_label("Find volumes").fill(" owner = ann ")
    expect(page.locator("tbody .id")).to_have_text(["of-ann"])
    expect(page.get_by_role("link", name="owner=ann", exact=True)).to_be_visible()
    page.get_by_label("Select all on this page").check()
    page.get_by_label("Find volumes").fill("owner=anna")
    expect(page.get_by_role("main")).to_contain_text("1 tick was removed")


def test_events_have_the_words_of_the_history_and_a_holders_name_stays_text(page, registry):
    registry.open(page, "#/events?search=told", registry.token_for("team", TEAM))
    registry.register("told", Meta={"owner": "ann"})
    registry.register("told", Meta={"owner": "bob"})
    for verb in ("protect", "unprotect"):
        registry.site.done("volume", verb, "told")
    number = registry.claim("told", "a`x`b")["Number"]
    registry.client.put("/v1/volume/csi/told/claim", {"Holder": "a`x`b", "Number": number, "Mode": "release"})
    registry.deregister("told")
    holder = f"holder a`x`b with number {number}"
    words = ["deregistered", f"released by {holder}", f"claimed to write by {holder}", "unprotected", "protected"]
    words += ["labels owner=ann → owner=bob", "registered"]
    expect(page.locator(".events")).to_contain_text("told: its disk is in the bin")
    page.get_by_role("link", name="Volumes").last.click()
    expect(page.locator(".events li")).to_contain_text([f"told {text} by token server s1" for text in words])
    page.goto("#/volumes/default/told")
    expect(card(page, "History").locator("li")).to_contain_text([f"{text} by token server s1" for text in words])


def test_events_name_tokens_and_namespaces(page, registry):
    registry.open(page, "#/events")
    registry.client.put("/v1/namespace/night", {})
    registry.token_for("owl", TEAM)
    lines = ["owl: token created", "owl: policy created", "night: namespace created"]
    for place, line in enumerate(lines):
        expect(page.locator(".events li > span:not(.topic)").nth(place)).to_have_text(line)


def test_a_history_marks_its_gap(page, registry):
    for number in range(71):
        registry.register("busy", Meta={"number": str(number)})
    registry.open(page, "#/volumes/default/busy?all=true")
    expect(card(page, "History").locator("li").nth(-2)).to_contain_text("Earlier changes may be missing")


def test_a_list_that_a_visitor_may_not_see_isnt_called_empty(page, registry):
    for name in ("namespaces", "access"):
        page.goto(f"#/{name}")
        page.reload()
        expect(page.get_by_label("Token", exact=True)).to_be_focused()
    registry.open(page, "#/access", registry.token_for("team", TEAM))
    expect(card(page, "Roles")).to_contain_text("only a management token may list the others")
