"""The form that registers and changes a volume replaces nothing unseen, and loses nothing that was typed."""

import json
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.process.agents import agents, formed
from tests.registry.ui.conftest import put, run, watched
from tests.registry.ui.helpers import card, fits_everybody, press
from tests.registry.ui.hosts import send
from tests.registry.ui.tabs import Tabs

FILE = """
id = "{0}"
type = "csi"
plugin_id = "p"
external_id = "disk-{0}"
capability {{
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}}
"""


def volume(id, **more):
    modes = [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]
    return {"ID": id, "ExternalID": f"disk-{id}", "PluginID": "p", "RequestedCapabilities": modes} | more


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[Tabs]:
    """The server refuses every second register, and Change must work all the same."""
    flags = "--min-heartbeat-ttl", "24h", "--strict-register=true"
    with agents(tmp_path_factory.mktemp("form"), 1, *flags) as (server,):
        server.start()
        run(lambda session: formed(session, [server]))
        send(server.url, "node/n", {"Name": "n", "CSINodePlugins": {"p": {"Healthy": True}}})
        tabs = Tabs(browser, server.url, {"width": 390, "height": 844})
        with tabs.context:
            yield tabs


@pytest.fixture
def page(strict: Tabs) -> Iterator[Page]:
    yield from watched(strict)


def read(page: Page, id: str):
    return page.request.get(f"/v1/volume/csi/{id}").json()


def test_errors_stand_beside_their_fields_and_a_register_replaces_nothing(page: Page) -> None:
    put(page, "volumes", {"Volumes": [volume("db")]})
    page.goto("#/register")
    page.get_by_label("ID", exact=True).fill("db")
    expect(page.locator("#ID-said").get_by_role("link", name="Change db")).to_be_visible()
    page.get_by_label("ID", exact=True).fill("late")
    page.get_by_label("Plugin").select_option("p")
    press(page, "Register")
    expect(page.get_by_label("External ID")).to_be_focused()
    page.get_by_label("External ID").fill(" disk-db ")
    expect(page.locator("#ExternalID-said")).to_contain_text("belongs to volume db")
    page.get_by_label("Labels").fill(f"{'k' * 600}=v")
    fits_everybody(page, "form")
    press(page, "Register")
    expect(page.get_by_role("dialog")).to_contain_text("belongs to volume db")
    press(page, "Register now")
    expect(page.get_by_label("Labels")).to_have_attribute("aria-invalid", "true")
    expect(page.get_by_label("Labels")).to_have_value(f"{'k' * 600}=v")

    page.get_by_label("Labels").fill("owner=me")
    press(page, "Register")
    expect(page.get_by_role("dialog")).to_be_visible()
    put(page, "volumes", {"Volumes": [volume("late", Context={"made": "elsewhere"})]})
    press(page, "Register now")
    expect(page.get_by_role("dialog")).to_contain_text("late exists already")
    page.get_by_role("dialog").get_by_role("link", name="Change late").click()
    expect(page.get_by_label("Context")).to_have_value("made=elsewhere")
    page.goto("#/register")
    expect(page.get_by_label("Labels")).to_have_value("owner=me")


def test_nothing_of_an_earlier_file_stays_and_typed_text_comes_back(page: Page) -> None:
    page.goto("#/register")
    source, id = page.get_by_label("Paste a volume file"), page.get_by_label("ID", exact=True)
    id.fill("typed")
    source.fill(FILE.format("first"))
    expect(id).to_have_value("first")
    source.fill("id = ")
    expect(page.get_by_role("alert")).to_contain_text("Line 1")
    expect(id).to_have_value("typed")
    expect(page.get_by_role("button", name="Register", exact=True)).to_be_disabled()
    both = json.dumps({"Volumes": [volume("one"), volume("two")]})
    source.fill(both)
    expect(page.get_by_role("button", name="Register 2")).to_be_enabled()
    source.fill("")
    expect(id).to_have_value("typed")
    source.fill(both)
    press(page, "Register 2")
    press(page, "Register now")
    expect(page.locator("tbody")).to_contain_text("two")
    page.goto("#/register")
    source.fill(both)
    expect(page.get_by_role("link", name="Change one")).to_be_visible()
    expect(page.get_by_role("button", name="Register 2")).to_be_disabled()


def test_two_tabs_keep_each_others_changes_and_labels_lead_to_their_volumes(page: Page) -> None:
    put(page, "volumes", {"Volumes": [volume("both", Meta={"owner": "ann", "note": "two\nlines"})]})
    put(page, "volumes", {"Volumes": [volume("near", Meta={"owner": "anna"})]})
    other = page.context.new_page()
    for tab, line in ((page, "tier=gold"), (other, "team=red")):
        tab.goto("#/register/default/both")
        expect(tab.get_by_label("Labels")).to_have_value("owner=ann")
        tab.get_by_label("Labels").fill(f"owner=ann\n{line}")
    other.get_by_label("Access mode").select_option("multi-node-reader-only")
    press(other, "Change it")
    press(other, "Change now")
    expect(card(other, "Labels")).to_contain_text("team=red")
    page.get_by_label("Context").fill("zone=a")
    press(page, "Change it")
    press(page, "Change now")
    expect(page.get_by_role("dialog")).to_contain_text("Somebody has just changed Access modes and Labels")
    press(page, "Change now")
    expect(card(page, "Labels")).to_contain_text("tier=gold")
    after = read(page, "both")
    assert after["Meta"] == {"owner": "ann", "note": "two\nlines", "team": "red", "tier": "gold"}
    assert (after["RequestedCapabilities"][0]["AccessMode"], after["Context"]) == (
        "multi-node-reader-only",
        {"zone": "a"},
    )

    page.get_by_role("link", name="owner=ann", exact=True).click()
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.locator("tbody tr")).to_contain_text("team=redtier=gold")
    fits_everybody(page, "labels")

    page.goto("#/register/default/near")
    page.get_by_label("Context").fill("zone=b")
    assert page.request.delete("/v1/volume/csi/near").ok
    put(page, "volumes", {"Volumes": [volume("near")]})
    press(page, "Change it")
    press(page, "Change now")
    expect(page.get_by_role("dialog")).to_contain_text("another volume has its ID now")
    assert not read(page, "near")["Context"]
