"""Reads the sections and tables of the manual's pages."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"


def section(page, title):
    """The text from this heading to the next."""
    parts = re.split(r"^#+ (.+)\n\n", (DOCS / page).read_text(encoding="utf-8"), flags=re.MULTILINE)
    return parts[parts.index(title) + 1]


def rows(page, title):
    """The cells of all tables in a section, without the tables' heads."""
    lines = re.findall(r"^\|( .*)\|$(?!\n\|---)", section(page, title), re.MULTILINE)
    return [[cell.strip() for cell in line.split("|")] for line in lines]


def names(text):
    """The words that stand alone in backticks."""
    return [word for word in re.findall(r"`(.+?)`", text) if re.fullmatch(r"[\w{}-]+", word)]
