"""The manual stays small enough to read. To make room, cut what it says twice, and don't squeeze its sentences."""

from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"


def test_the_manual_has_at_most_19_pages_and_250_kilobytes():
    sizes = [page.stat().st_size for page in DOCS.glob("*.md")]
    assert 0 < len(sizes) <= 19
    assert sum(sizes) <= 250_000


def test_the_readme_has_at_most_200_lines():
    assert len((DOCS.parent / "README.md").read_text(encoding="utf-8").splitlines()) <= 200
