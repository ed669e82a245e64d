"""Helpers that the tests of the console share."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page

from tests.process.agents import agents, formed
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.ui.conftest import run, watched
from tests.registry.ui.fleet import HOSTILE
from tests.registry.ui.hosts import GIB, Host, send
from tests.registry.ui.looks import PICTURES, for_everybody
from tests.registry.ui.tabs import Tabs


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[Host]:
    """On a server of its own: other tests count the fleet's volumes and plugins."""
    with agents(tmp_path_factory.mktemp("lifecycle"), 1, "--min-heartbeat-ttl", "24h") as (server,):
        server.start()
        run(lambda session: formed(session, [server]))
        made = Host(server.url, 1, "db-1", "nvme", Driver())
        schedule = {"Every": "6h", "Keep": "168h"}
        fast = {"Description": HOSTILE, "PluginID": "nvme", "DefaultSize": GIB, "SnapshotSchedule": schedule}
        send(server.url, "class/fast", {"KeepDeleted": "0"} | fast)
        yield made


@pytest.fixture(scope="module")
def phones(browser: Browser, host: Host) -> Iterator[Tabs]:
    tabs = Tabs(browser, host.url, {"width": 390, "height": 844})
    with tabs.context:
        yield tabs


@pytest.fixture
def page(phones: Tabs) -> Iterator[Page]:
    yield from watched(phones)


def card(page: Page, title: str) -> Locator:
    return page.locator("main section").filter(has=page.get_by_role("heading", name=title, exact=True))


def press(place: Page | Locator, name: str) -> None:
    place.get_by_role("button", name=name, exact=True).click()


def submit(page: Page, fields: dict[str, str]) -> None:
    for label, text in fields.items():
        page.get_by_role("dialog").get_by_label(label).fill(text)
    page.keyboard.press("Enter")


def fits_everybody(page: Page, name: str) -> None:
    """Also keep a picture, for people to judge."""
    page.screenshot(path=PICTURES / f"{name}-390-light.png")
    assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0
    assert page.locator("img, main script").count() == 0
    for_everybody(page)
