"""How every page looks in both themes and on three widths: for everybody (axe), and kept for people to judge."""

import base64
from collections.abc import Iterator
from typing import Literal

import pytest
from playwright.sync_api import Page, expect

from tests.registry.ui.fleet import allocation_id, node_id
from tests.registry.ui.looks import AXE, PICTURES, violations

PAGES = {
    "overview": "",
    "volumes": "#/volumes",
    "volume": "#/volumes/default/orders-postgres-primary-000",
    "register": "#/register",
    "change": "#/register/default/orders-postgres-primary-000",
    "services": "#/services",
    "holders": "#/holders",
    "plugins": "#/plugins",
    "plugin": "#/plugins/aws-ebs0",
    "nodes": "#/nodes",
    "node": f"#/nodes/{node_id(0)}",
    "allocations": "#/allocations",
    "allocation": f"#/allocations/{allocation_id(0)}",
    "operations": "#/operations",
    "namespaces": "#/namespaces",
    "access": "#/access",
    "events": "#/events",
    "nowhere": "#/nowhere",
    "nothing": "#/volumes?search=nothing-is-called-so",
}
WIDTHS = {1440: 900, 768: 1024, 390: 844}
SETTLED = """() => {
  for (const one of document.getAnimations()) one.finish()
  return getComputedStyle(document.documentElement).backgroundColor.match(/\\d+/)[0] < 128 ? 'dark' : 'light'
}"""
"""Ends the transitions between two themes' colours, and says which theme is painted."""

pytestmark = pytest.mark.timeout(400)


def shown(page: Page) -> None:
    expect(page.locator("main h1")).to_be_visible()
    if page.url.endswith("#/events"):
        expect(page.locator(".events")).to_be_visible()


def looks(page: Page) -> Iterator[tuple[str, str]]:
    """Show every page in both themes, and yield their names. The theme changes under the open page, as at dusk."""
    themes: list[Literal["light", "dark"]] = ["light", "dark"]
    for name, address in PAGES.items():
        page.goto(address)
        shown(page)
        for theme in themes:
            page.emulate_media(color_scheme=theme)
            assert page.evaluate(SETTLED) == theme
            yield name, theme
        themes.reverse()


def test_every_page_is_for_everybody(page: Page) -> None:
    if not AXE.exists():
        pytest.skip("there is no axe-core; `make lint-ui` fetches it with npm")
    page.set_viewport_size({"width": 1280, "height": 720})
    assert [(*look, *one) for look in looks(page) for one in violations(page)] == []


@pytest.mark.parametrize("width", WIDTHS)
def test_no_page_is_wider_than_its_window(page: Page, width: int) -> None:
    page.set_viewport_size({"width": width, "height": WIDTHS[width]})
    tools = page.context.new_cdp_session(page)
    PICTURES.mkdir(parents=True, exist_ok=True)
    for name, theme in looks(page):
        assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0, (name, theme)
        assert page.locator(".unguarded").is_visible()
        picture = tools.send("Page.captureScreenshot", {"optimizeForSpeed": True})  # Playwright's packs them hard
        (PICTURES / f"{name}-{width}-{theme}.png").write_bytes(base64.b64decode(picture["data"]))
