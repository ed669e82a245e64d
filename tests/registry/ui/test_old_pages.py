"""A page may be older than the cluster's state. Its buttons are then about what it shows, and not about the present."""

import time
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from tests.registry.ui.helpers import card, host, page, phones, press, submit
from tests.registry.ui.hosts import Host, send

__all__ = ["host", "page", "phones"]

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module", autouse=True)
def backup_target(host):
    far_from_now = time.strftime("%H:%M", time.gmtime(time.time() + 12 * 3600))  # No scheduled backup comes between.
    send(host.url, "volumes/backups/target?detach=true", {"Target": "/backups", "At": far_from_now})
    host.answer()


@contextmanager
def outdated(page, reads):
    """The page's next load never ends, because it waits for these `reads`. All other requests are answered."""
    held = []
    page.route(reads, lambda route: held.append(route))
    with page.expect_request(reads):  # A new load also aborts one that is under way.
        page.evaluate("dispatchEvent(new HashChangeEvent('hashchange', { oldURL: location, newURL: location }))")
    yield
    page.unroute_all(behavior="ignoreErrors")


def register_again(host, id):
    """The same disk under the same ID, so that its snapshots and backups fit the new volume too."""
    volume = send(host.url, f"volume/csi/{id}", method="GET")
    send(host.url, f"volume/csi/{id}", method="DELETE")
    Host(host.url, 1, "db-1", "nvme")  # Without a controller, the register asks no plugin.
    fields = ("ID", "PluginID", "ExternalID", "RequestedCapabilities")
    send(host.url, f"volume/csi/{id}", {name: volume[name] for name in fields})
    Host(host.url, 1, "db-1", "nvme", host.driver)


def is_refused(page, why="has been removed since you read it"):
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(why)


@pytest.mark.parametrize("place", ["Snapshots", "Backups", "list"])
def test_a_revert_spares_a_later_volume_of_the_same_id(page, host, place):
    id = f"db-{place.lower()}"
    host.create(id, "fast")
    host.snapshot(id, f"{id}-monday")
    send(host.url, f"volume/csi/{id}/backup?detach=true")
    host.answer()
    page.goto(f"#/backups?volume_id={id}" if place == "list" else f"#/volumes/default/{id}")
    button = (page if place == "list" else card(page, place)).get_by_role("button", name="Revert")
    expect(button).to_be_visible()
    with outdated(page, "**/v1/volumes/backups?*"):
        register_again(host, id)
        button.click()
        submit(page, {f"Type {id}": id})
        is_refused(page)


@pytest.mark.parametrize("button", ["Stop", "Move here"])
def test_the_buttons_of_a_service_spare_that_of_a_later_volume(page, host, button):
    id = f"shop-{button[:4].lower()}"
    host.create(id, "fast")
    hosts = host, Host(host.url, 2, "db-2", "nvme")
    for one in hosts:
        one.queue_for(id)
    page.goto(f"#/services?search={id}")
    expect(page.get_by_role("button", name=button)).to_be_visible()
    with outdated(page, "**/v1/volumes/services?*"):
        register_again(host, id)
        for one in hosts:
            one.queue_for(id)
        press(page, button)
        press(page.get_by_role("dialog"), button[:4])
        is_refused(page)


def test_a_node_that_the_page_shows_as_down_is_not_fenced_once_it_is_back(page, host):
    other = Host(host.url, 3, "db-3", "nvme")
    other.die()
    page.goto(f"#/nodes/{other.id}")
    expect(page.locator(".head p")).to_contain_text("Down")
    with outdated(page, f"**/v1/node/{other.id}/volumes*"):
        send(host.url, f"node/{other.id}/status", {"Status": "ready"})
        press(page.locator(".head"), "Fence")
        page.get_by_role("dialog").get_by_label("Force it").check()
        submit(page, {"Type db-3": "db-3"})
        is_refused(page, "has changed its status")
