"""People find a cure by searching the manual for their message, so each message there must be one that volstore has."""

from __future__ import annotations

import re
from pathlib import Path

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
    files += (ROOT / "volstore/ui").rglob("*.js")
    source = "\n".join(_BETWEEN_LINES_OF_A_STRING.sub("", file.read_text(encoding="utf-8")) for file in files)
    tables = (ROOT / "docs/guides/troubleshooting.md").read_text(encoding="utf-8").partition("\n## ")[2]
    first_cells = re.findall(r"^\| (.*?) \|", tables, re.MULTILINE)
    messages = {message for cell in first_cells for message in re.findall(r"`([^`]+)`", cell)} - OF_OTHER_PROGRAMS
    assert messages
    assert [text for text in sorted(messages) if not all(part.strip() in source for part in text.split("…"))] == []
