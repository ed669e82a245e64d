"""The page Change changes whatever a register can, and nothing else. The forms lose nothing that was typed."""

import json

import pytest
from playwright.sync_api import expect

from tests.registry.ui.helpers import fits_everybody, press
from tests.registry.ui.outages import sign_in
from tests.registry.ui.secured import PHONE, WRITER, page, profile, registry

__all__ = ["page", "profile", "registry"]

pytestmark = pytest.mark.timeout(300)

READER = {"AccessMode": "multi-node-reader-only", "AttachmentMode": "file-system"}


def fill(page, **fields):
    for label, text in fields.items():
        page.get_by_label(label.replace("_", " "), exact=True).fill(text)


def change(page, id):
    press(page, "Change it")
    press(page, "Change now")
    expect(page.get_by_role("heading", level=1)).to_have_text(id)


def test_every_setting_changes_and_blanks_around_values_dont_count(page, registry):
    options = {"FSType": "ext4", "MountFlags": ["noatime"]}
    old = {"Name": "old", "Parameters": {"tier": "1"}, "Context": {"zone": "a"}, "Meta": {"odd": " x "}}
    registry.register("all", RequestedCapabilities=[WRITER, READER], MountOptions=options, Secrets={"a": "b"}, **old)
    page.set_viewport_size(PHONE)
    registry.open(page, "#/register/default/all")
    expect(page.get_by_label("Access mode 2")).to_have_value("multi-node-reader-only")
    page.get_by_label("Access mode", exact=True).select_option("multi-node-reader-only")
    expect(page.locator("#Modes-said")).to_have_text("A mode is given twice.")
    press(page, "Remove mode 1")
    press(page, "Add a mode")
    page.get_by_label("Access mode 2").select_option("multi-node-multi-writer")
    fill(page, Mount_flags="[REDACTED]\nro", Size="10")
    expect(page.locator("#MountFlags-said")).to_contain_text("write all flags in its place")
    expect(page.locator("#Capacity-said")).to_contain_text("is not a size")
    fits_everybody(page, "change")
    fill(page, Name=" new ", Parameters="tier = 2", Context="", Labels="odd= x \nowner = dana \na=1", Size="10GiB")
    fill(page, Secrets="password = abc", File_system="xfs", Mount_flags="[REDACTED]")
    assert page.get_by_label("Labels").evaluate("field => field.scrollHeight <= field.clientHeight")
    change(page, "all")
    after = registry.read("all")
    assert (after["Name"], after["Parameters"], after["Capacity"]) == ("new", {"tier": "2"}, 10 << 30)
    assert (after["Meta"], bool(after["Context"])) == ({"odd": " x ", "owner": "dana", "a": "1"}, False)
    assert after["RequestedCapabilities"] == [READER, READER | {"AccessMode": "multi-node-multi-writer"}]
    assert after["MountOptions"] == {"FSType": "xfs", "MountFlags": ["[REDACTED]"]}
    assert registry.secrets("all") == {"password": "abc"}

    press(page, "Change")
    fill(page, Parameters="", Mount_flags="")
    page.get_by_label("Remove its secrets").check()
    change(page, "all")
    after = registry.read("all")
    assert not any((after["Parameters"], after["MountOptions"]["MountFlags"], registry.secrets("all")))


def test_a_new_label_leaves_all_else_as_it_is(page, registry):
    modes = {"AccessMode": "multi-node-single-writer", "AttachmentMode": "file-system", "RequestedCapabilities": None}
    more = {"Topologies": [{"foo": "bar"}], "Parameters": {"a": "b"}, "Context": {"c": "d"}, "Secrets": {"e": "f"}}
    registry.register("plain", Name="Plain", MountOptions={"MountFlags": ["ro"]}, **modes, **more)
    before = registry.read("plain")
    registry.open(page, "#/register/default/plain")
    fill(page, Labels="owner=ann")
    change(page, "plain")
    after = registry.read("plain")
    assert {name for name in after if after[name] != before.get(name)} == {"Meta", "ModifyIndex", "ModifyTime"}
    assert registry.secrets("plain") == {"e": "f"}


def test_a_held_volume_refuses_a_new_name_beside_that_field(page, registry):
    registry.register("held", Name="old")
    registry.claim("held", "importer")
    registry.open(page, "#/register/default/held")
    fill(page, Name="new")
    press(page, "Change it")
    press(page, "Change now")
    expect(page.get_by_label("Name", exact=True)).to_be_focused()
    expect(page.locator("#Name-said")).to_contain_text("press “Take away” on the volume’s page")


def test_typed_text_outlasts_back_and_forward_and_a_reload_warns(page, registry):
    registry.register("typed")
    registry.open(page, "#/volumes/default/typed")
    press(page, "Change")
    fill(page, Labels="owner=ann")
    page.go_back()
    expect(page.get_by_role("heading", level=1)).to_have_text("typed")
    page.go_forward()
    expect(page.get_by_label("Labels")).to_have_value("owner=ann")
    with page.expect_event("dialog") as warning:
        page.evaluate("setTimeout(() => location.reload())")
    assert warning.value.type == "beforeunload"
    warning.value.dismiss()
    press(page, "Discard")
    expect(page.get_by_label("Labels")).to_have_value("")


def test_a_file_goes_to_the_chosen_namespace_which_begins_as_one_that_the_token_may_write(page, registry):
    rules = 'namespace "prod" { policy = "write" }\nnamespace "default" { policy = "read" }\nplugin { policy = "read" }'
    registry.open(page, "#/register", registry.token_for("prod", rules))
    expect(page.get_by_label("Namespace")).to_have_value("prod")
    volumes = [{"ID": id, "ExternalID": id, "PluginID": "p", "RequestedCapabilities": [WRITER]} for id in ("f1", "f2")]
    page.get_by_label("Paste a volume file").fill(json.dumps({"Volumes": volumes}))
    expect(page.locator(".named li")).to_contain_text(["namespace prod"] * 2)
    press(page, "Register 2")
    expect(page.get_by_role("dialog")).to_contain_text("Namespace: prod.")
    press(page, "Register now")
    expect(page.locator("tbody")).to_contain_text("f2")
    assert [row["ID"] for row in registry.client.get("/v1/volumes", type="csi", namespace="prod")] == ["f1", "f2"]


def test_a_dialog_with_typed_text_outlasts_back_and_a_reload_warns(page, registry):
    registry.register("asked")
    registry.deregister("asked")
    registry.open(page, "#/volumes")
    page.goto("#/bin?search=asked")
    press(page, "Restore")
    fill(page, Volume_ID="answered")
    page.go_back()
    expect(page.locator("h1")).to_have_text("Volumes")
    with page.expect_event("dialog") as warning:
        page.evaluate("setTimeout(() => location.reload())")
    warning.value.dismiss()
    press(page.get_by_role("dialog"), "Restore")
    expect(page.get_by_role("heading", level=1)).to_have_text("answered")


def test_a_form_outlasts_its_session_for_its_owner_alone_and_a_sign_out_asks(page, registry):
    rules = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'

    def ends(secret):
        with registry.site.client(secret=secret) as client:
            accessor = client.get("/v1/acl/token/self")["AccessorID"]
        registry.client.request("DELETE", f"/v1/acl/token/{accessor}", {})
        page.goto(f"#/register?after={accessor}")
        expect(page.get_by_role("heading", level=1)).to_have_text("Sign in")

    registry.open(page, "#/register", ann := registry.token_for("ann", rules))
    fill(page, Secrets="password=abc")
    ends(ann)
    expect(page.get_by_role("main")).to_contain_text("comes back after a sign-in as “ann”")
    sign_in(page, bob := registry.token_for("bob", rules))
    expect(page.get_by_label("Secrets", exact=True)).to_have_value("")
    ends(bob)
    sign_in(page, registry.token_for("ann", rules))
    expect(page.get_by_label("Secrets", exact=True)).to_have_value("password=abc")
    press(page, "Sign out")
    with page.expect_event("load"):
        press(page, "Discard it and sign out")
    expect(page.get_by_role("heading", level=1)).to_have_text("Sign in")


def test_the_requested_sizes_change_one_at_a_time(page, registry):
    registry.register("sized", RequestedCapacityMin=10**9 + 1, RequestedCapacityMax=10**11 + 1, Capacity=10**10)
    registry.open(page, "#/register/default/sized")
    fill(page, Minimum_size="", Maximum_size="")
    expect(page.locator("#RequestedCapacityMax-said")).to_contain_text("not emptied")
    press(page, "Discard")
    expect(page.get_by_label("Maximum size")).to_have_value("93.1 GiB")
    fill(page, Maximum_size="2GB")
    press(page, "Change it")
    press(page, "Change now")
    expect(page.locator("#RequestedCapacityMax-said")).to_contain_text("less than or equal to current")
    fill(page, Maximum_size="1TiB")
    change(page, "sized")
    press(page, "Change")
    assert registry.read("sized")["RequestedCapacityMin"] == 10**9 + 1
    fill(page, Minimum_size="20GiB")
    press(page, "Change it")
    expect(page.get_by_role("dialog")).to_contain_text("can never shrink again")
    press(page, "Change now")
    expect(page.get_by_role("dialog")).to_contain_text("hasn't been expanded")
    after = registry.read("sized")
    assert (after["RequestedCapacityMin"], after["RequestedCapacityMax"]) == (20 << 30, 1 << 40)


def test_topologies_change_where_the_api_takes_them_and_are_never_ignored_in_silence(page, registry):
    registry.register("fixed", Topologies=[{"Segments": {"zone": "a"}}])
    registry.register("placed", Topologies=[{"zone": "a", "rack": "1"}], RequestedCapabilities=None, **WRITER)
    registry.open(page, "#/register/default/fixed")
    expect(page.get_by_label("Labels")).to_be_visible()
    expect(page.get_by_label("Topologies")).to_have_count(0)
    page.goto("#/register/default/placed")
    expect(page.get_by_label("Topologies")).to_have_value("rack=1, zone=a")
    fill(page, Topologies="zone = b, rack=2\nzone=c")
    change(page, "placed")
    assert registry.read("placed")["Topologies"] == [{"zone": "b", "rack": "2"}, {"zone": "c"}]
    press(page, "Change")
    fill(page, Topologies="")
    change(page, "placed")
    assert registry.read("placed")["Topologies"] == []
    press(page, "Change")
    fill(page, Topologies="zone=d")
    registry.claim("placed", "importer")
    press(page, "Change it")
    press(page, "Change now")
    expect(page.locator("#Topologies-said")).to_contain_text("hasn’t taken these topologies")
    expect(page.get_by_label("Topologies")).to_have_value("zone=d")
