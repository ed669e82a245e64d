"""What a page says is so: a list that is cut says that, a link matches exactly, and a failure isn't hidden."""

import re

from playwright.sync_api import Page, expect

from tests.registry.ui.helpers import card, fits_everybody, host, page, phones, press, submit
from tests.registry.ui.hosts import Host, send

__all__ = ["host", "page", "phones"]

MODES = [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]


def report(host: Host, id: str, plugin: str) -> None:
    """Report a node without a node agent."""
    send(host.url, f"node/{id}", {"Name": id, "Status": "ready", "CSINodePlugins": {plugin: {"Healthy": True}}})


def register(host: Host, plugin: str, *ids: str, **more) -> None:
    made = [{"ID": id, "ExternalID": f"disk-{id}", "PluginID": plugin, "RequestedCapabilities": MODES} for id in ids]
    send(host.url, "volumes", {"Volumes": [one | more for one in made]})


def test_the_overview_tells_of_dead_nodes_and_of_its_own_failures(page: Page, host: Host) -> None:
    for id in "abc":
        report(host, id, "zonal")
    send(host.url, "node/a/status", {"Status": "down"})
    page.route("**/v1/operator/health*", lambda route: route.fulfill(json=route.fetch().json() | {"Causes": []}))
    page.goto("")
    expect(page.get_by_role("heading", level=1)).to_have_text("1 of 4 nodes is down")
    page.unroute_all(behavior="wait")
    send(host.url, "node/b/status", {"Status": "down"})
    expect(page.locator(".problems")).to_contain_text(re.compile("Host a is down.*volstore node remove.*Host b is"))
    page.route("**/v1/operator/health*", lambda route: route.fulfill(status=500, body="internal error"))
    expect(page.get_by_role("alert")).to_contain_text("Internal error")
    expect(page.get_by_role("main")).not_to_contain_text("Your token")
    for id in "abc":
        send(host.url, f"node/{id}", method="DELETE")


def test_links_to_the_things_of_a_volume_or_a_plugin_match_exactly(page: Page, host: Host) -> None:
    for id, count in (("db", 6), ("db2", 1)):
        host.create(id, "fast")
        for number in range(count):
            host.snapshot(id, f"of-{id}-{number}")
    page.goto("#/volumes/default/db")
    page.get_by_role("link", name="All its snapshots").click()
    expect(page.locator("tbody tr")).to_contain_text(["of-db-"] * 6)
    expect(page.locator("tbody")).not_to_contain_text("db2")
    page.get_by_role("link", name="Volume db", exact=True).click()
    expect(page.locator("tbody")).to_contain_text("of-db2-0")

    report(host, "other", "nvme2")
    register(host, "nvme2", "elsewhere")
    page.goto("#/plugins/nvme")
    page.get_by_role("link", name="Its volumes").click()
    expect(page.locator("tbody")).to_contain_text("db2")
    expect(page.locator("tbody")).not_to_contain_text("elsewhere")


def test_a_history_offers_its_rest_in_words_and_a_deregistered_volume_comes_back(page: Page, host: Host) -> None:
    report(host, "plain", "agentless")
    for number in range(33):
        register(host, "agentless", "long", Context={"turn": str(number)})
    register(host, "agentless", "long", RequestedCapabilities=[MODES[0] | {"AccessMode": "multi-node-reader-only"}])
    page.goto("#/volumes/default/long")
    history = card(page, "History")
    expect(history.get_by_role("listitem")).to_have_count(30)
    expect(history).to_contain_text("access modes write on one node → read on many nodes")
    expect(history).to_contain_text("context turn=31 → turn=32")
    expect(history).not_to_contain_text(re.compile(r'[{"_]'))
    fits_everybody(page, "history")
    history.get_by_role("link", name="Show all").click()
    expect(history.get_by_role("listitem").last).to_contain_text("registered")
    expect(history).not_to_contain_text("are shown")

    send(host.url, "volume/csi/long", method="DELETE")
    press(page, "Restore")
    submit(page, {"Volume ID": "long"})
    expect(history.get_by_role("listitem").first).to_contain_text("restored")


def test_lists_say_where_they_are_cut_and_no_page_lies_past_their_end(page: Page, host: Host) -> None:
    report(host, "many", "numerous")
    ids = [f"many-{number:03}" for number in range(102)]
    register(host, "numerous", *ids)
    send(host.url, "volume/csi/many-101/facts", {"Protected": True})
    page.goto("#/volumes?search=many-&page=9")
    expect(page.locator(".pager")).to_contain_text("91 to 102 of 102")
    expect(page.locator("tbody tr").filter(has_text="protected")).to_contain_text(["many-101"])
    page.goto("#/volumes?search=m+a+n+y+-+1+0+ma+an+ny+101&page=none")
    expect(page.locator("tbody tr")).to_have_count(1)

    page.get_by_role("button", name="Find anything").click()
    page.keyboard.insert_text("many-")
    expect(page.get_by_role("option", name="All that contain “many-”")).to_be_visible()
    fits_everybody(page, "palette")
    press(page.get_by_role("dialog"), "Close")
    expect(page.get_by_role("dialog")).to_have_count(0)

    for id in ids[:101]:
        send(host.url, f"volume/csi/{id}", method="DELETE")
    page.goto("#/bin?search=many-")
    expect(page.locator(".head")).to_contain_text(re.compile("On this page: 100 volumes.*More follow"))
    expect(page.locator("tbody tr").first).to_contain_text("stays until you forget it")
    page.get_by_role("link", name="Next").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    send(host.url, "volume/csi/many-000/restore")
    expect(page.locator("tbody tr")).to_have_count(100)


def test_events_name_their_namespace(page: Page, host: Host) -> None:
    send(host.url, "namespace/team", {})
    report(host, "teams-node", "teams-plugin")
    page.goto("#/events")
    expect(page.get_by_text("Waiting for events")).to_be_visible()
    register(host, "teams-plugin", "teams", Namespace="team")
    expect(page.locator(".events li").filter(has_text="teams registered").locator(".tag")).to_have_text("team")
