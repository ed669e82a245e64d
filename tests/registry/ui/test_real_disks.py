"""The console's buttons move real bytes: here a real node agent and the real directory plugin do the work."""

import random
import re

import pytest
from playwright.sync_api import expect

from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.small_storage import DirHost
from tests.hosts.csi.world import PLUGIN, needs_root
from tests.registry.ui.conftest import watched
from tests.registry.ui.helpers import card, press, submit
from tests.registry.ui.tabs import Tabs

pytestmark = [needs_root, pytest.mark.timeout(600)]

MONDAY, TUESDAY = (random.Random(seed).randbytes(300_000) for seed in (1, 2))


@pytest.fixture(scope="module")
def host(tmp_path_factory, browser):
    # No test here waits for a node to go down, so no busy machine may make it seem so.
    with fleet_of(tmp_path_factory.mktemp("real"), 1, ("--heartbeat-grace", "10m")) as fleet:
        (fleet.root / "disks").mkdir()
        made = DirHost(fleet, "db-1", fleet.root / "disks")
        made.start()
        made.ready()
        for name, kept in (("safe", "24h"), ("scratch", "0")):
            fleet.ask("PUT", f"/v1/class/{name}", {"PluginID": PLUGIN, "KeepDeleted": kept})
        yield made


@pytest.fixture
def page(browser, host):
    tabs = Tabs(browser, host.fleet.servers[0].url, {"width": 1280, "height": 900})
    with tabs.context:
        yield from watched(tabs)


def is_free(page, volume):
    """Wait until the page shows this volume with a disk and without a user."""
    expect(page.get_by_role("heading", level=1)).to_contain_text(volume)
    expect(page.locator(".head p")).to_contain_text("Free")


def create(page, volume, of_class):
    page.goto(f"#/classes/{of_class}")
    press(page, "Create volume")
    submit(page, {"Volume ID": volume})
    is_free(page, volume)


def write(page, host, volume, content):
    (host.mount(volume=volume) / "data").write_bytes(content)
    expect(page.locator(".claims")).to_contain_text("db-1")
    host.unmount(volume=volume)
    is_free(page, volume)


def read(page, host, volume):
    is_free(page, volume)
    files = {file.name: file.read_bytes() for file in host.mount(volume=volume).iterdir()}
    expect(page.locator(".claims")).to_contain_text("db-1")
    host.unmount(volume=volume)
    is_free(page, volume)
    return files


def delete(page, volume):
    press(page.locator(".head"), "Delete")
    submit(page, {f"Type {volume}": volume})


def files_on_the_storage(host):
    return sorted(file.read_bytes() for file in (host.fleet.root / "disks").glob("*cache*/data/*"))


def test_the_bin_and_a_snapshot_bring_back_the_bytes_of_their_moments(page, host):
    create(page, "orders", "safe")
    write(page, host, "orders", MONDAY)
    press(page, "Take snapshot")
    submit(page, {"Name": "monday"})
    expect(card(page, "Snapshots").get_by_role("button", name="Revert")).to_be_enabled()
    write(page, host, "orders", TUESDAY)

    press(card(page, "Snapshots"), "New volume")
    submit(page, {"Volume ID": "copy"})
    assert read(page, host, "copy") == {"data": MONDAY}

    page.goto("#/volumes/default/orders")
    is_free(page, "orders")
    delete(page, "orders")
    expect(page.locator(".head p")).to_contain_text("it can be restored")
    page.goto("#/bin?search=orders")
    press(page.get_by_role("row", name="deleted"), "Restore")
    submit(page, {"Volume ID": "orders"})
    assert read(page, host, "orders") == {"data": TUESDAY}

    press(card(page, "Snapshots"), "Revert")
    submit(page, {"Type orders": "orders"})
    expect(card(page, "Former disks")).to_contain_text(re.compile("reverted.*In the bin"))
    assert read(page, host, "orders") == {"data": MONDAY}


def test_a_volume_grows_and_keeps_its_bytes(page, host):
    create(page, "logs", "safe")
    write(page, host, "logs", MONDAY)
    press(page, "Grow")
    submit(page, {"New size": "3GiB"})
    expect(card(page, "Details")).to_contain_text(re.compile(r"Capacity3 GiB"))
    assert read(page, host, "logs") == {"data": MONDAY}
    expect(page).to_have_title("logs · volstore")


def test_a_delete_without_a_bin_destroys_that_disk_and_no_other(page, host):
    for volume, content in (("cache2", MONDAY), ("cache", TUESDAY)):
        create(page, volume, "scratch")
        write(page, host, volume, content)
    assert files_on_the_storage(host) == sorted((MONDAY, TUESDAY))
    delete(page, "cache")
    expect(page.locator(".head p")).to_contain_text("Deleted")
    assert files_on_the_storage(host) == [MONDAY]
    create(page, "cache", "scratch")
    assert read(page, host, "cache") == {}
