"""Daily work on many volumes: the list's columns and marks, actions on several volumes, classes, and services."""

import re
import subprocess
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

from tests.process.agents import agents, formed
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.ui.conftest import run, watched
from tests.registry.ui.helpers import card, press, submit
from tests.registry.ui.hosts import GIB, Host, send
from tests.registry.ui.looks import for_everybody
from tests.registry.ui.tabs import Tabs
from volstore.protocol.volume_users import CONTAINER, SERVICE, User

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[Host]:
    """On a server of its own, with a full volume, and with a dead host that keeps a service's volume."""
    with agents(tmp_path_factory.mktemp("fleet"), 1, "--min-heartbeat-ttl", "24h") as (server,):
        server.start()
        run(lambda session: formed(session, [server]))
        alive, dead = Host(server.url, 1, "db-a", "san", Driver()), Host(server.url, 2, "db-b", "san")
        send(server.url, "class/plain", {"PluginID": "san", "DefaultSize": GIB, "KeepDeleted": "0"})
        send(server.url, "class/safe", {"PluginID": "san", "DefaultSize": GIB, "KeepDeleted": "24h"})
        alive.create("logs", "plain")
        alive.mount("logs", 100, User(CONTAINER, "pg"))
        alive.snapshot("logs", "monday")
        alive.create("orders", "safe")
        dead.queue_for("orders")
        dead.mount("orders", 101, User(SERVICE, "postgres.service"))
        alive.queue_for("orders")
        dead.die()
        yield alive


@pytest.fixture(scope="module")
def desks(browser: Browser, host: Host) -> Iterator[Tabs]:
    tabs = Tabs(browser, host.url, {"width": 1440, "height": 900})
    with tabs.context:
        yield tabs


@pytest.fixture
def page(desks: Tabs) -> Iterator[Page]:
    yield from watched(desks)


def outcome(page: Page, id: str) -> Locator:
    return page.get_by_role("dialog").get_by_role("listitem").filter(has_text=id)


def test_the_list_tells_holder_class_use_and_snapshot_and_finds_stuck_and_full_volumes(page: Page, host: Host) -> None:
    host.measure("logs", 0.945)
    page.goto("#/volumes")
    rows = page.locator("tbody tr")
    expect(page.get_by_role("row", name="logs").get_by_role("cell")).to_contain_text(
        ["logs", "In use", "container pg on db-a", "plain", "1 GiB", "94% full", re.compile("ago|just now")]
    )
    expect(page.get_by_role("row", name="orders")).to_contain_text("Stuckdb-b is down")
    for_everybody(page)
    for chip, id in ("Stuck 1", "orders"), ("Nearly full 1", "logs"):
        page.get_by_role("link", name=chip).click()
        expect(rows.locator(".id")).to_have_text([id])
    page.get_by_role("link", name=re.compile("^All")).evaluate(  # The class is chosen before the page is drawn again.
        """(all, classes) => {
            all.click()
            classes.value = 'safe'
            for (const kind of ['input', 'change']) classes.dispatchEvent(new Event(kind, {bubbles: true}))
        }""",
        page.get_by_role("combobox", name="Class").element_handle(),
    )
    expect(rows.locator(".id").first).to_have_text("orders")
    expect(page.get_by_role("row", name="logs")).to_have_count(0)
    page.set_viewport_size({"width": 390, "height": 600})
    expect(rows.first).to_be_in_viewport(ratio=1)
    expect(rows.first.get_by_text("service postgres on db-b").first).to_be_visible()
    page.goto("#/volumes/default/logs")
    expect(card(page, "Claims")).to_contain_text("Container pg on db-a")
    expect(card(page, "Claims")).to_contain_text("On its nodeMounted")
    expect(card(page, "Claims")).not_to_contain_text("Allocation")
    expect(card(page, "History")).to_contain_text("by container pg on db-a")


def test_a_dead_host_is_one_problem_and_its_service_is_down(page: Page) -> None:
    page.goto("#/")
    cause = page.locator(".problems > li").filter(has_text="db-b")
    expect(cause).to_have_count(1)
    expect(cause.locator("p > span")).to_contain_text(["Host db-b is down", "keeps volume orders", "The service on"])
    expect(cause.get_by_text("node fence")).to_have_count(1)
    for_everybody(page)
    menu = page.get_by_role("navigation", name="Pages", exact=True)
    expect(menu).not_to_contain_text("Allocations")
    menu.get_by_role("link", name="Services").click()
    expect(page.locator("tbody td")).to_contain_text(["orders", "Down", "db-bservice postgres", "db-aStandby 1"])
    for_everybody(page)
    page.get_by_role("link", name="orders").click()
    expect(page.locator(".problems > li")).to_have_count(1)
    expect(card(page, "Claims")).to_contain_text("On its nodeUnknown")
    expect(page.locator(".problems")).to_contain_text("volstore node fence -- db-b")
    expect(card(page, "Claims").get_by_role("button")).to_have_count(0)
    expect(page.get_by_role("button", name="Move here")).to_have_attribute("title", re.compile("db-b is silent"))
    card(page, "Claims").get_by_role("link", name="db-b").click()
    expect(card(page, "Volumes")).to_contain_text("Stuck")
    expect(card(page, "Plugins")).to_contain_text("its node is down")
    menu.get_by_role("link", name="Services").click()
    page.get_by_role("link", name="With problems").click()
    expect(page.get_by_role("link", name="With problems")).to_have_attribute("aria-current", "true")
    expect(page.locator("tbody tr")).to_have_count(1)
    page.get_by_role("link", name="Running", exact=True).click()
    expect(page.get_by_text("Nothing found")).to_be_visible()
    menu.get_by_role("link", name="Nodes").click()
    expect(page.get_by_role("row", name="db-b")).to_contain_text("1 plugin, state unknown")
    expect(page.get_by_role("row", name="db-b").locator(".ok")).to_have_count(0)


def test_a_service_is_stopped_and_started(page: Page, host: Host) -> None:
    host.create("shop", "plain")
    host.queue_for("shop")
    page.goto("#/services")
    row = page.get_by_role("row", name="shop")
    for verb, state in (("Stop", "Stopped"), ("Start", "Starting")):
        press(row, verb)
        press(page.get_by_role("dialog"), verb)
        expect(row).to_contain_text(state)
    assert page.request.delete("/v1/volume/csi/shop").ok


def test_the_page_of_a_stuck_volume_fences_its_dead_host(page: Page, host: Host) -> None:
    dead = Host(host.url, 3, "db-c", "san")
    host.create("stuck", "plain")
    dead.mount("stuck", 102, User(CONTAINER, "wiki"))
    dead.die()
    page.goto("#/volumes/default/stuck")
    press(page, "Fence db-c")
    page.get_by_role("dialog").get_by_label("Force it").check()
    submit(page, {"Type db-c": "db-c"})
    expect(card(page, "Claims")).to_contain_text("Nobody")
    expect(page.get_by_role("button", name="Fence")).to_have_count(0)
    send(host.url, "volume/csi/stuck", method="DELETE")


def test_a_volume_over_its_size_shows_as_health_has_it_but_without_an_id(page: Page, host: Host) -> None:
    host.measure("logs", 1, "it holds more than its capacity")
    page.goto("#/")
    expect(page.locator(".notices")).to_contain_text("Volume logs is abnormal on node db-a (up)")
    expect(page.locator(".problems")).to_contain_text("Volume logs is 100% full")
    host.measure("logs", 0.945)
    expect(page.locator(".notices")).to_contain_text("Volume logs is at least 90% full")
    expect(page.locator(".notices")).not_to_contain_text("abnormal")


def test_a_delete_of_several_says_what_is_destroyed_and_reports_each_failure(page: Page, host: Host) -> None:
    for id in "x-changed", "x-gone", "x-guarded", "x-refused":
        host.create(id, "plain")
    host.create("x-binned", "safe")
    page.goto("#/volumes?search=x-")
    page.get_by_label("Select x-guarded").check()
    press(page, "Protect")
    press(page, "Protect them")
    expect(page.get_by_role("dialog").get_by_role("status")).to_have_text("1 of 1 done.")
    press(page, "Close")
    page.get_by_label("Select all on this page").check()
    press(page, "Delete")
    expect(page.get_by_role("dialog")).to_contain_text("The data of 3 volumes are destroyed at once")
    expect(outcome(page, "x-").locator("code")).to_have_text(
        ["x-changed", "x-gone", "x-refused", "x-binned", "x-guarded"]
    )
    expect(outcome(page, "x-binned")).to_contain_text("In the bin for 1d")
    expect(outcome(page, "x-guarded")).to_contain_text("Not deletedIt is protected")
    expect(page.get_by_role("button", name="Delete volumes and data")).to_be_disabled()
    for_everybody(page)
    # What was announced as spared stays spared, and what has changed since the dialog opened is left alone.
    send(host.url, "volume/csi/x-guarded/facts", {"Protected": None})
    send(host.url, "volume/csi/x-changed/facts", {"Protected": True})
    submit(page, {"Type delete 4 volumes": "delete 4 volumes"})
    expect(outcome(page, "x-refused")).to_contain_text("Under way")
    host.answer()
    host.answer("INVALID_ARGUMENT", "the array says no")
    expect(page.get_by_role("dialog").get_by_role("status")).to_have_text("2 of 5 done, 3 failed.")
    expect(outcome(page, "x-refused")).to_contain_text("the array says no")
    for_everybody(page)
    press(page, "Close")
    expect(page.locator("tbody .id")).to_have_text(["x-changed", "x-guarded", "x-refused"])
    expect(page.locator("tbody :checked")).to_have_count(3)
    page.get_by_role("searchbox").fill("logs")
    expect(page.get_by_role("group", name="Selected volumes")).to_have_count(0)


def test_several_volumes_get_snapshots_and_a_schedule_that_one_of_them_gives_up(page: Page, host: Host) -> None:
    for id in "y-1", "y-2":
        host.create(id, "plain")
    page.goto("#/volumes?search=y-")
    for button, fields, calls in (
        ("Take snapshots", {"End of each name": "friday"}, 2),
        ("Set schedule", {"Take a snapshot every": "1d", "Keep snapshots for": "7d"}, 0),
    ):
        page.get_by_label("Select all on this page").check()
        press(page, button)
        submit(page, fields)
        for _ in range(calls):
            host.answer()
        expect(page.get_by_role("dialog").get_by_role("status")).to_have_text("2 of 2 done.")
        press(page, "Close")
    page.goto("#/volumes/default/y-2")
    expect(card(page, "Snapshots")).to_contain_text(re.compile("every 1d, kept for 7d.*y-2-friday"))
    press(page, "Edit schedule")
    page.get_by_role("dialog").get_by_label("Use").select_option("none")
    press(page, "Save")
    expect(card(page, "Snapshots")).to_contain_text("No schedule")
    assert send(host.url, "volume/csi/y-1/schedule", method="GET")["Every"] == "24h0m0s"


def test_editing_a_class_neither_drops_nor_shows_what_the_form_lacks(page: Page, host: Host) -> None:
    whole = {
        "PluginID": "san",
        "Description": " as it was typed ",
        "Namespaces": ["default", "team-*"],
        "Parameters": {"tier": "gold", "__proto__": "0770"},
        "SnapshotParameters": {"kind": "thin"},
        "Secrets": {"password": "hush-secret"},
        "MountOptions": {"FSType": "xfs", "MountFlags": ["password=hush-flag", "noatime"]},
        "Capabilities": [{"AccessMode": "multi-node-reader-only", "AttachmentMode": "file-system"}],
        "Topologies": {"Required": [{"Segments": {"rack": "1"}}]},
        "DefaultSize": 10**10 + 1,
        "Owner": "70",
        "Mode": "0750",
        "Prefix": "rich-",
        "DeleteOnRemove": True,
        "Protected": True,
        "KeepDeleted": "36h30m",
        "SnapshotSchedule": {"Every": "6h", "Keep": "168h"},
    }

    def is_stored(wanted: dict[str, object]) -> bool:
        plan = send(host.url, "class/rich/plan", wanted)
        unindexed = {"CreateIndex": 0, "ModifyIndex": 0}
        return plan["HiddenChanges"] == [] and plan["Old"] | unindexed == plan["New"] | unindexed

    send(host.url, "class/rich", whole)
    page.goto("#/classes/rich")
    press(page, "Edit")
    for_everybody(page)
    whole |= {"Parameters": {"tier": "silver", "__proto__": "0770"}, "MaxSize": 10**12}  # by a colleague, meanwhile
    send(host.url, "class/rich", whole)
    submit(page, {"Keep snapshots for": "1h"})
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("at least the 6h")
    submit(page, {"Keep snapshots for": "14d"})
    expect(card(page, "Details")).to_contain_text("every 6h, kept for 14d")
    assert is_stored(whole | {"SnapshotSchedule": {"Every": "6h", "Keep": "336h"}})
    press(page, "Edit")
    assert "hush" not in page.content()
    submit(page, {"Take a snapshot every": "", "Keep snapshots for": "", "Default size": "2GiB"})
    expect(card(page, "Details")).to_contain_text("no schedule")
    assert is_stored(whole | {"SnapshotSchedule": None, "DefaultSize": 2 * GIB})


def test_editing_a_class_shows_what_a_colleague_has_set_before_replacing_it(page: Page, host: Host) -> None:
    send(host.url, "class/shared", {"PluginID": "san", "KeepDeleted": "1d"})
    page.set_viewport_size({"width": 1200, "height": 600})
    page.goto("#/classes/shared")
    press(page, "Edit")
    expect(page.get_by_role("button", name="Save")).to_be_in_viewport(ratio=1)
    send(host.url, "class/shared", {"PluginID": "san", "KeepDeleted": "30d"})
    submit(page, {"Keep deleted volumes for": "2d"})
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("“Keep deleted volumes for” to “30d”")
    assert send(host.url, "class/shared", method="GET")["KeepDeleted"] == "720h0m0s"

    def overtake(route: Route) -> None:
        send(host.url, "class/shared", {"PluginID": "san", "KeepDeleted": "30d", "Protected": True})
        route.continue_()

    page.route(re.compile("class/shared[?]cas="), overtake, times=1)
    press(page, "Save")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("since you read it")
    press(page, "Save")
    expect(card(page, "Details")).to_contain_text(re.compile("in the bin for 2d.*yes, with its volumes"))


def test_control_characters_are_spelled_out_on_the_page_and_in_commands(page: Page, host: Host) -> None:
    hostile = "a\u202egpj.'exe"
    send(host.url, "class/odd", {"PluginID": "san", "Description": hostile})
    page.goto("#/classes/odd")
    expect(page.locator(".head p")).to_have_text(r"a\u202egpj.'exe")
    page.goto("#/volumes/default/a%E2%80%AEb")
    expect(page).to_have_title(r"a\u202eb · volstore")
    hostile += "\x1b[2J\n"
    word = page.evaluate(
        """async (text) => {
          const main = document.querySelector('script[type=module]').src
          return (await import(new URL('parts/snippets.js', main))).forShell(text)
        }""",
        hostile,
    )
    assert word.isascii()
    assert word.isprintable()
    echoed = subprocess.run(["bash", "-c", f"printf %s {word}"], capture_output=True, check=True, timeout=60)
    assert echoed.stdout.decode() == hostile
