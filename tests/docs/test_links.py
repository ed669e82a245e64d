"""Each relative link in the Markdown files leads to a file, each anchor to a heading, and each named source exists."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

from tests.checkout import tracked

ROOT = Path(__file__).parents[2]
_FENCED = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
_CODE = re.compile(r"`[^`]*`")
_LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)|^\[[^\]]+\]: +(\S+)", re.MULTILINE)
_HEADING = re.compile(r"^#+ +(.*)", re.MULTILINE)
_FROM_THE_ROOT = re.compile(r"(?<![\w./-])(?:volstore|cluster|tests|deploy|docs|\.ci)/[\w./-]*[\w/]")
_SHORT = re.compile(r"`([\w/]+\.(?:py|js|css|d\.ts))`")
_MODULE = re.compile(r"python3? -m ((?:volstore|cluster|tests)(?:\.\w+)+)")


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


def with_folders(files: list[str]) -> set[str]:
    return {*files, *(str(folder) for file in files for folder in Path(file).parents)}


def missing_sources(text: str, paths: set[str]) -> list[str]:
    """What `text` names and `paths` lack: paths from the root, ends of paths such as `fsm.py`, and modules to run."""
    lines = "/" + "\n/".join(paths) + "\n"
    return [
        *(path for path in _FROM_THE_ROOT.findall(text) if path.rstrip("/") not in paths),
        *(end for end in _SHORT.findall(text) if f"/{end}\n" not in lines),
        *(name for name in _MODULE.findall(text) if not paths & {name.replace(".", "/") + end for end in ("", ".py")}),
    ]


def test_every_link_leads_somewhere():
    names = [name for name in tracked() if name.endswith(".md")]
    assert "README.md" in names
    assert [(name, link) for name in names for link in broken(ROOT / name)] == []


def test_every_named_source_exists():
    files = tracked()
    pages = {name: (ROOT / name).read_text(encoding="utf-8") for name in files if name.endswith(".md")}
    assert "CONTRIBUTING.md" in pages
    paths = with_folders(files)
    assert [(name, path) for name, text in pages.items() for path in missing_sources(text, paths)] == []


def test_a_missing_source_is_found():
    good = "`tests/a/`, tests/a/one.py. `a/one.py` `one.py` /etc/volstore/x python -m tests.a python -m tests.a.one"
    bad = "`tests/b/` `ne.py` python -m tests.a.two"
    assert missing_sources(f"{good} {bad}", with_folders(["tests/a/one.py"])) == ["tests/b/", "ne.py", "tests.a.two"]


def test_a_missing_file_or_heading_is_found(tmp_path):
    (tmp_path / "b.md").write_text("# A `node`'s disk\n## Twice\n## Twice\n```sh\n# a comment\n```\n")
    good = ["b.md", "b.md#a-nodes-disk", "b.md#twice-1", "#own", "https://example.com/c.md"]
    bad = ["c.md", "b.md#a-comment", "b.md#twice-2", "#twice"]
    page = tmp_path / "a.md"
    page.write_text("# Own\n`[code](d.md)`\n" + "".join(f"[two\nlines]({link})\n" for link in good + bad))
    assert list(broken(page)) == bad


def test_the_readme_leads_to_the_index_and_the_index_to_every_page():
    index = ROOT / "docs/README.md"
    assert "docs/README.md" in links(ROOT / "README.md")
    pages = {str(page.relative_to(index.parent)) for page in index.parent.rglob("*.md") if page != index}
    assert pages - set(links(index)) == set()
