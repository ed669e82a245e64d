"""Each relative link in the Markdown files leads to a file, and each anchor to a heading."""

from __future__ import annotations

import re
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest

ROOT = Path(__file__).parents[2]
_FENCED = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
_CODE = re.compile(r"`[^`]*`")
_LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)|^\[[^\]]+\]: +(\S+)", re.MULTILINE)
_HEADING = re.compile(r"^#+ +(.*)", re.MULTILINE)


def prose(page: Path) -> str:
    return _FENCED.sub("", page.read_text(encoding="utf-8"))


def links(page: Path) -> list[str]:
    return [inline or defined for inline, defined in _LINK.findall(_CODE.sub("", prose(page)))]


def anchors(page: Path) -> Iterator[str]:
    """As GitHub makes them of the headings: a repeated one gets a number."""
    seen: Counter[str] = Counter()
    for heading in _HEADING.findall(prose(page)):
        anchor = re.sub(r"[^\w -]", "", re.sub(r"\]\(.*?\)", "", heading).strip().lower()).replace(" ", "-")
        yield f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor
        seen[anchor] += 1


def broken(page: Path) -> Iterator[str]:
    for link in links(page):
        parts = urlsplit(link)
        if parts.scheme:
            continue
        target = page.parent / unquote(parts.path) if parts.path else page
        if not target.exists() or (parts.fragment and parts.fragment not in anchors(target)):
            yield link


def test_every_link_leads_somewhere():
    listed = subprocess.run(["git", "-C", ROOT, "ls-files", "*.md"], capture_output=True, text=True, check=True)
    names = listed.stdout.splitlines()
    assert "README.md" in names
    assert [(name, link) for name in names for link in broken(ROOT / name)] == []


def test_a_missing_file_or_heading_is_found(tmp_path):
    (tmp_path / "b.md").write_text("# A `node`'s disk\n## Twice\n## Twice\n```sh\n# a comment\n```\n")
    good = ["b.md", "b.md#a-nodes-disk", "b.md#twice-1", "#own", "https://example.com/c.md"]
    bad = ["c.md", "b.md#a-comment", "b.md#twice-2", "#twice"]
    page = tmp_path / "a.md"
    page.write_text("# Own\n`[code](d.md)`\n" + "".join(f"[two\nlines]({link})\n" for link in good + bad))
    assert list(broken(page)) == bad


@pytest.mark.parametrize(("index", "folder"), [("README.md", "docs/"), ("docs/README.md", "")])
def test_the_index_names_every_page(index, folder):
    pages = {folder + page.name for page in (ROOT / "docs").glob("*.md") if page.name != "README.md"}
    assert pages - set(links(ROOT / index)) == set()
