"""People find a cure by searching the manual for their message, so each message there must be one that volstore has.
And where a message sends people to the manual, its page and its heading must exist."""

import re
from pathlib import Path

from tests.checkout import tracked

ROOT = Path(__file__).parents[2]
OF_OTHER_PROGRAMS = {
    *("context deadline exceeded", "reading contents of volume", "no such file or directory"),  # podman
    *("no volume plugin with name", "cannot access plugin"),  # podman
    *("error looking up volume plugin", 'plugin "volstore" not found', "volume name must be unique"),  # Docker
    "Refusing activation of partial LV",  # LVM
    *("Operation not permitted", "Stale file handle", "Input/output error", "No space left on device"),  # the kernel
}
_BETWEEN_LINES_OF_A_STRING = re.compile(r'"\s*\n\s*f?"')


def test_every_message_on_the_page_of_troubleshooting_is_in_the_source():
    files = [file for package in ("volstore", "cluster") for file in (ROOT / package).rglob("*.py")]
    files += (ROOT / "volstore/registry/ui").rglob("*.js")
    source = "\n".join(_BETWEEN_LINES_OF_A_STRING.sub("", file.read_text(encoding="utf-8")) for file in files)
    pages = (ROOT / "docs/guides/troubleshooting.md", ROOT / "docs/reference/messages.md")
    tables = "".join(page.read_text(encoding="utf-8").partition("\n## ")[2] for page in pages)
    first_cells = re.findall(r"^\| (.*?) \|", tables, re.MULTILINE)
    messages = {message for cell in first_cells for message in re.findall(r"`([^`]+)`", cell)} - OF_OTHER_PROGRAMS
    assert messages
    assert [text for text in sorted(messages) if not all(part.strip() in source for part in text.split("…"))] == []


def missing_places(source):
    """The pages that `source` names and that don't exist, and the headings in `"HEADING" in PAGE` that a page lacks."""
    joined = re.sub(r"""["']\s*\n\s*f?["']""", "", source)
    missing = []
    for heading, page in re.findall(r'(?:"([^"\n]+)" in )?\b(docs/[\w/-]+\.md)', joined):
        if not (ROOT / page).exists():
            missing.append(page)
        elif heading and f"# {heading}\n" not in (ROOT / page).read_text(encoding="utf-8"):
            missing.append(f"{page}: {heading}")
    return missing


def test_every_page_and_heading_that_the_product_names_exists():
    names = [name for name in tracked("volstore", "cluster", "deploy", "Makefile") if (ROOT / name).is_file()]
    sources = {name: (ROOT / name).read_text(encoding="utf-8", errors="replace") for name in names}
    named = {name: source for name, source in sources.items() if "docs/" in source}
    assert "volstore/registry/health/servers/problems.py" in named
    assert [(name, place) for name, source in named.items() for place in missing_places(source)] == []


def test_a_missing_page_or_heading_is_found():
    source = """'see "The manual" in docs/README.md, docs/gone.md and "Gone" '\n    "in docs/README.md" """
    assert missing_places(source) == ["docs/gone.md", "docs/README.md: Gone"]
