"""What changes something asks back in words, does it, and otherwise says why not."""

from __future__ import annotations

import re

from playwright.sync_api import Page, expect

FILE = """
id        = "{id}"
name      = "from a file"
type      = "csi"
plugin_id = "aws-ebs0"
capability {{
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}}
"""


def test_a_volume_is_registered_by_a_form_that_checks_as_one_types(page: Page) -> None:
    page.goto("#/register")
    page.get_by_label("ID", exact=True).press_sequentially("by hand")
    expect(page.get_by_text("An ID can’t contain white space.")).to_be_visible()
    page.get_by_label("ID", exact=True).fill("by-hand")
    page.get_by_role("button", name="Register", exact=True).click()
    expect(page.get_by_text("Choose the plugin that mounts it.")).to_be_visible()
    page.get_by_label("Plugin").select_option("aws-ebs0")
    page.get_by_label("Parameters").fill("type=gp3")
    page.get_by_role("button", name="Register", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("by-hand")
    expect(page.locator(".facts")).to_contain_text(["aws-ebs0", "gp3"])


def test_a_file_fills_the_form(page: Page) -> None:
    page.goto("#/register")
    page.get_by_label("Paste a volume file").fill(FILE.format(id="from-file"))
    expect(page.get_by_label("ID", exact=True)).to_have_value("from-file")
    page.get_by_role("button", name="Register", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("from-file")


def test_a_claim_is_released_after_its_consequence_was_read(page: Page) -> None:
    page.goto("#/volumes/default/sessions-postgres-replica-013")
    expect(page.get_by_text("Nobody")).to_be_visible()
    page.goto("#/volumes/default/search-postgres-replica-012")
    expect(page.get_by_text("Nobody")).to_have_count(0)
    page.get_by_role("button", name="Release").click()
    expect(page.get_by_role("dialog")).to_contain_text("two writers destroy a file system")
    expect(page.get_by_role("button", name="Leave it as it is")).to_be_focused()
    page.get_by_role("button", name="Release it").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_text("Nobody")).to_be_visible()


def test_a_namespace_is_made_and_removed(page: Page) -> None:
    page.goto("#/namespaces")
    page.get_by_role("button", name="Make a namespace").click()
    page.keyboard.type("short-lived")
    page.get_by_label("What it is for").fill("a test")
    page.keyboard.press("Enter")
    row = page.get_by_role("row", name="short-lived")
    expect(row).to_contain_text("a test")
    row.get_by_role("button", name="Remove").click()
    page.keyboard.type("short-lived")
    page.keyboard.press("Enter")
    expect(row).to_have_count(0)


def test_deregistering_takes_the_volumes_own_name(page: Page) -> None:
    page.goto("#/register")
    page.get_by_label("Paste a volume file").fill(FILE.format(id="to-go"))
    expect(page.get_by_label("ID", exact=True)).to_have_value("to-go")
    page.get_by_role("button", name="Register", exact=True).click()
    page.get_by_role("button", name="Deregister").click()
    button = page.get_by_role("dialog").get_by_role("button", name="Deregister")
    expect(button).to_be_disabled()
    page.get_by_label("Type to-go to go on").fill("to-go")
    page.route("**/to-go?*", lambda route: route.abort(), times=1)  # the network is cut
    button.click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("may have been done all the same")
    button.click()
    expect(page).to_have_url(re.compile("#/volumes$"))
    page.get_by_role("searchbox").fill("to-go")
    expect(page.get_by_text("No volume is like that")).to_be_visible()


def test_an_export_keeps_the_secrets_and_a_change_the_mount_options(page: Page) -> None:
    more = 'mount_options { mount_flags = ["ro"] } topology_request { required { topology { segments { a = "b" } } } }'
    for secrets in ('secrets { key = "k" }', "keep_secrets = true"):
        page.goto("#/register")
        page.get_by_label("Paste a volume file").fill(f"{FILE.format(id='kept')}{more} {secrets}")
        expect(page.get_by_label("ID", exact=True)).to_have_value("kept")
        with page.expect_response(lambda answer: answer.request.method == "PUT") as put:
            page.locator("main form").evaluate("form => form.requestSubmit()")
        assert "secrets are removed" not in put.value.json()["Warnings"]
        expect(page.get_by_role("heading", level=1)).to_contain_text("kept")
    page.goto("#/register/default/kept")
    page.get_by_label("Context").fill("tier=gold")
    with page.expect_response(lambda answer: answer.request.method == "PUT") as put:
        page.locator("main form").evaluate("form => form.requestSubmit()")
    assert put.value.json()["Volumes"][0]["MountOptions"]["MountFlags"] == ["[REDACTED]"]
