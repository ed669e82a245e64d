"""How every page looks in both themes and on three widths: for everybody (axe), and kept for people to judge."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.process.agents import Agent
from tests.ui.fleet import allocation_id, node_id

AXE = Path(__file__).parent / "node_modules/axe-core/axe.min.js"
RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
PAGES = {
    "overview": "",
    "volumes": "#/volumes",
    "volume": "#/volumes/default/orders-postgres-primary-000",
    "register": "#/register",
    "change": "#/register/default/orders-postgres-primary-000",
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
PICTURES = Path(__file__).parents[2] / "artifacts" / "console"
WIDTHS = {1440: 900, 768: 1024, 390: 844}

pytestmark = pytest.mark.timeout(400)


def shown(page: Page) -> None:
    expect(page.locator("main h1")).to_be_visible()
    if page.url.endswith("#/events"):
        expect(page.locator(".events")).to_be_visible()


def violations(page: Page) -> list[tuple[str, str]]:
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    # Describing the elements that pass would take longer than checking them.
    check = "rules => axe.run(document, {runOnly: rules, resultTypes: ['violations']}).then(found => found.violations)"
    return [(one["id"], one["nodes"][0]["html"]) for one in page.evaluate(check, RULES)]


def for_everybody(page: Page) -> None:
    """Check what a test has brought onto the page, where axe-core is."""
    if AXE.exists():
        assert violations(page) == []


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_every_page_is_for_everybody(browser: Browser, nodes: list[Agent], theme: str) -> None:
    if not AXE.exists():
        pytest.skip("no axe-core here; `make lint-ui` fetches it with npm")
    context = browser.new_context(base_url=f"{nodes[0].url}/ui/", color_scheme="dark" if theme == "dark" else "light")
    page, found = context.new_page(), []
    for name, address in PAGES.items():
        page.goto(address)
        shown(page)
        found += [(name, *one) for one in violations(page)]
    context.close()
    assert found == []


@pytest.mark.parametrize("width", WIDTHS)
def test_no_page_is_wider_than_its_window(browser: Browser, nodes: list[Agent], width: int) -> None:
    for theme in ("light", "dark"):
        context = browser.new_context(
            base_url=f"{nodes[0].url}/ui/",
            color_scheme="dark" if theme == "dark" else "light",
            viewport={"width": width, "height": WIDTHS[width]},
        )
        page = context.new_page()
        for name, address in PAGES.items():
            page.goto(address)
            shown(page)
            assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0, name
            assert page.locator(".unguarded").is_visible()
            page.screenshot(path=PICTURES / f"{name}-{width}-{theme}.png")
        context.close()
