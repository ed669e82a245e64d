"""An action asks for confirmation, then makes its change or says why it can't."""

import re

from playwright.sync_api import Page, expect

from tests import chance
from tests.registry.ui.conftest import put
from tests.registry.ui.fleet import HOSTILE, allocation, node_id, volumes
from tests.registry.ui.looks import PICTURES, for_everybody

FILE = """
id        = "{id}"
name      = "from a file"
type      = "csi"
plugin_id = "aws-ebs0"
external_id = "disk-{id}"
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
    page.get_by_label("External ID").fill("disk-by-hand")
    page.get_by_label("Parameters").fill("type=gp3")
    page.get_by_label("Name", exact=True).press("Enter")
    page.get_by_role("button", name="Register now").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("by-hand")
    expect(page.locator(".facts")).to_contain_text(["aws-ebs0", "gp3"])


def test_a_file_fills_the_form(page: Page) -> None:
    page.goto("#/register")
    page.get_by_label("Paste a volume file").fill(FILE.format(id="from-file"))
    expect(page.get_by_label("ID", exact=True)).to_have_value("from-file")
    page.get_by_role("button", name="Register", exact=True).click()
    page.get_by_role("button", name="Register now").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("from-file")


def test_a_claim_is_released_after_its_consequence_was_read(page: Page) -> None:
    page.goto("#/volumes/default/sessions-postgres-replica-013")
    expect(page.get_by_text("Nobody")).to_be_visible()
    page.goto("#/volumes/default/search-postgres-replica-012")
    expect(page.get_by_text("Nobody")).to_have_count(0)
    page.get_by_role("button", name="Release").click()
    expect(page.get_by_role("dialog")).to_contain_text("two writers destroy a file system")
    expect(page.get_by_role("button", name="Release it")).to_be_disabled()
    page.keyboard.type("search-postgres-replica-012")
    page.get_by_role("button", name="Release it").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_text("Nobody")).to_be_visible()


def test_a_named_claim_is_shown_and_taken_away(page: Page) -> None:
    id = "sessions-postgres-replica-013"
    put(page, f"volume/csi/{id}/claim", {"Holder": "<b>billing", "Mode": "write"})
    page.goto("#/holders")
    expect(page.get_by_text("Held by name")).to_be_visible()
    page.goto(f"#/volumes/default/{id}")
    expect(page.locator(".claims")).to_contain_text(re.compile(r"Holder <b>billing with number \d+.*writes.*Since"))
    page.get_by_role("button", name="Take away").click()
    expect(page.get_by_role("dialog")).to_contain_text("make sure that nothing writes to it any more")
    page.keyboard.type(id)
    page.get_by_role("button", name="Take it away").click()
    expect(page.get_by_text("Nobody")).to_be_visible()
    expect(page.get_by_text("taken away from holder <b>billing")).to_be_visible()


def test_a_namespace_is_made_and_removed(page: Page) -> None:
    page.goto("#/namespaces")
    page.get_by_role("button", name="Create a namespace").click()
    page.keyboard.type("short-lived")
    page.get_by_label("Description").fill("a test")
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
    page.get_by_role("button", name="Register now").click()
    page.get_by_role("button", name="Deregister").click()
    button = page.get_by_role("dialog").get_by_role("button", name="Deregister")
    expect(button).to_be_disabled()
    page.get_by_label("Type to-go to go on").fill("to-go")
    # The network is cut for the deregister. The page may read the volume meanwhile, by the same address.
    page.route("**/to-go?*", lambda route: route.abort() if route.request.method == "DELETE" else route.fallback())
    button.click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("may have been done all the same")
    page.unroute("**/to-go?*")
    button.click()
    expect(page).to_have_url(re.compile("#/volumes$"))
    page.get_by_role("searchbox").fill("to-go")
    expect(page.get_by_text("No volume matches")).to_be_visible()


def test_a_change_keeps_the_secrets_and_the_mount_options_of_a_file(page: Page) -> None:
    more = 'mount_options { mount_flags = ["ro"] } topology_request { required { topology { segments { a = "b" } } } }'
    page.goto("#/register")
    page.get_by_label("Paste a volume file").fill(FILE.format(id="kept") + more + ' secrets { key = "k" }')
    expect(page.get_by_label("Secrets", exact=True)).to_have_value("key=k")
    page.get_by_role("button", name="Register", exact=True).click()
    page.get_by_role("button", name="Register now").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("kept")
    page.goto("#/register/default/kept")
    page.get_by_label("Context").fill("tier=gold")
    with page.expect_response(lambda answer: answer.request.method == "PUT") as sent:
        page.get_by_role("button", name="Change it").click()
        page.get_by_role("button", name="Change now").click()
    assert sent.value.ok
    assert page.request.get("/v1/volume/csi/kept").json()["MountOptions"]["MountFlags"] == ["[REDACTED]"]
    assert page.request.get("/v1/volume/csi/kept/history").json()[-1]["Fields"][0]["Name"] == "context"
    assert "secret" not in page.request.get("/v1/volume/csi/kept/history").text().lower()


def test_a_change_keeps_all_that_the_form_does_not_show(page: Page) -> None:
    id, modes = f"z{chance.some_uuid()}", ("single-node-reader-only", "multi-node-multi-writer")
    made = volumes(1)[0] | {
        "ID": id,
        "ExternalID": id,
        "Context": {"ca": "two\nlines"},
        "RequestedCapabilities": [{"AccessMode": mode, "AttachmentMode": "file-system"} for mode in modes],
        "RequestedTopologies": {"Required": [{"Segments": {"zone": "a"}}]},
    }
    put(page, "volumes", {"Volumes": [made]})
    before = page.request.get(f"/v1/volume/csi/{id}").json()
    page.goto(f"#/register/default/{id}")
    page.get_by_label("Access mode", exact=True).select_option("single-node-writer")
    page.get_by_role("button", name="Change it").click()
    page.get_by_role("button", name="Change now").click()
    expect(page.get_by_role("main")).to_contain_text("write on one nodewrite on many nodes")
    after = page.request.get(f"/v1/volume/csi/{id}").json()
    for name in ("MountOptions", "Context", "RequestedTopologies", "RequestedCapacityMin"):
        assert after[name] == before[name]
    history = page.request.get(f"/v1/volume/csi/{id}/history").json()
    assert "secret" not in str(history[-1]).lower()


def test_a_change_does_not_undo_what_somebody_else_has_changed_meanwhile(page: Page) -> None:
    id = f"z{chance.some_uuid()}"
    made = volumes(1)[0] | {"ID": id, "ExternalID": id, "Context": {"tier": "gold"}}
    put(page, "volumes", {"Volumes": [made]})
    page.goto(f"#/register/default/{id}")
    page.get_by_label("Secrets", exact=True).fill("key=mine")
    put(page, "volumes", {"Volumes": [made | {"Context": {"tier": "theirs"}}]})
    theirs = page.request.get(f"/v1/volume/csi/{id}").json()
    page.get_by_role("button", name="Change it").click()
    page.get_by_role("button", name="Change now").click()
    expect(page.get_by_role("dialog")).to_contain_text("Somebody has just changed Context")
    assert page.request.get(f"/v1/volume/csi/{id}").json()["ModifyIndex"] == theirs["ModifyIndex"]
    page.get_by_role("button", name="Change now").click()
    expect(page.get_by_role("heading", level=1)).not_to_contain_text("Change")
    after = page.request.get(f"/v1/volume/csi/{id}").json()
    assert (after["Context"], after["ModifyIndex"] > theirs["ModifyIndex"]) == ({"tier": "theirs"}, True)

    # An index that has moved without a change, as by a claim, needs no second confirmation.
    page.goto(f"#/register/default/{id}")
    page.get_by_label("Context").fill("tier=mine")
    put(page, "volumes", {"Volumes": [made | {"Context": {"tier": "theirs"}}]})
    page.get_by_role("button", name="Change it").click()
    page.get_by_role("button", name="Change now").click()
    expect(page.get_by_role("heading", level=1)).not_to_contain_text("Change")
    assert page.request.get(f"/v1/volume/csi/{id}").json()["Context"] == {"tier": "mine"}


def test_a_host_is_taken_out_of_service_and_its_stuck_detach_is_ended(page: Page) -> None:
    id = str(chance.some_uuid())
    plugin = {"Healthy": True, "RequiresControllerPlugin": True}
    controller = plugin | {"ControllerInfo": {"SupportsAttachDetach": True}}
    host = {
        "Name": HOSTILE,
        "SecretID": id,
        "Status": "ready",
        "ManagesVolumes": True,
        "CSINodePlugins": {id: plugin | {"NodeInfo": {"ID": "i-1"}}},
        "CSIControllerPlugins": {id: controller},
    }
    made = volumes(1)[0] | {"ID": id, "ExternalID": "vol-stuck", "PluginID": id}
    put(page, f"node/{id}", host)
    put(page, "volumes", {"Volumes": [made]})
    put(page, "allocations", {"Allocations": [allocation(0, made) | {"ID": id, "NodeID": id}]})
    put(page, f"volume/csi/{id}/claim", {"AllocationID": id, "Mode": "write", "Path": "/srv/data"})
    page.goto("#/operations")
    expect(page.locator(".calls")).to_contain_text(f"Attach vol-stuck to {HOSTILE}")
    (call,) = page.request.get("/v1/operations").json()["Operations"]
    outcome = {"Attempt": 1, "Code": "OK"}
    put(page, f"operation/{call['ID']}/outcome", outcome)
    put(page, f"node/{id}", host | {"CSIControllerPlugins": {id: controller | {"Healthy": False}}})
    page.goto(f"#/nodes/{id}")
    confirm(page, "Drain")
    confirm(page, "Fence", force=True)
    page.goto("#/operations")
    expect(page.locator(".calls")).to_contain_text("Detach vol-stuck")
    expect(page.locator(".calls")).to_contain_text("Waits for attempt 1")
    page.screenshot(path=PICTURES / "operations-stuck.png")
    for_everybody(page)
    confirm(page, "Treat as done")
    expect(page.get_by_text("Nothing is under way")).to_be_visible()
    for path in (f"volume/csi/{id}", f"allocation/{id}", f"node/{id}"):
        answer = page.request.delete(f"/v1/{path}")
        assert answer.ok, answer.text()


def test_a_detach_says_why_a_running_allocation_keeps_its_volume(page: Page) -> None:
    page.goto("#/volumes/default/orders-postgres-primary-000")
    page.get_by_role("button", name="Detach node").click()
    page.keyboard.insert_text("orders-postgres-primary-000")
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(node_id(0))
    page.screenshot(path=PICTURES / "dialog.png")
    for_everybody(page)


def confirm(page: Page, action: str, *, force: bool = False) -> None:
    page.get_by_role("button", name=action, exact=True).click()
    page.keyboard.insert_text(page.locator("dialog label code").inner_text())
    if force:
        page.get_by_label("Force it").check()
    page.keyboard.press("Enter")
    expect(page.get_by_role("dialog")).to_have_text([])
