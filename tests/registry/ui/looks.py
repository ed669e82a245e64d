"""Checks that a page is accessible, and says where its pictures go."""

from pathlib import Path

from playwright.sync_api import Page

AXE = Path(__file__).parent / "node_modules/axe-core/axe.min.js"
RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
PICTURES = Path(__file__).parents[3] / "artifacts" / "console"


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
