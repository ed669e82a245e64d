"""No code block of a Markdown file was rewrapped as if it were prose, which hides its commands or joins them."""

import re
from pathlib import Path

import pytest

from tests.checkout import tracked

ROOT = Path(__file__).parents[2]
_FENCE = re.compile(r" *```[\w-]*")
_JOINED_COMMANDS = re.compile(r"\S # .* (?:volstore|systemctl|docker|podman) .* # ")


def rewrapped(text):
    """The lines in which a fence has more than a language, or in which commands stand behind a comment."""
    found, opening = [], ""
    for line in text.splitlines():
        if "```" not in line:
            found += [line] if opening and _JOINED_COMMANDS.search(line) else []
            continue
        if not _FENCE.fullmatch(line) or (opening and line.strip() != "```"):
            found.append(line)
        opening = "" if opening else line
    return found + ([opening] if opening else [])


def test_every_code_block_has_its_lines():
    names = [name for name in tracked() if name.endswith(".md")]
    assert "docs/setups/cluster.md" in names
    assert [(name, line) for name in names for line in rewrapped((ROOT / name).read_text(encoding="utf-8"))] == []


@pytest.mark.parametrize(
    "text",
    [
        "```sh volstore node drain NODE # waits\n```",
        "Run this: ```sh\nvolstore status\n```",
        "```sh\nvolstore status ```",
        "```sh\nvolstore node drain NODE # waits volstore node drain --disable NODE # ends that\n```",
        "```sh\nvolstore status\n",
    ],
)
def test_a_rewrapped_block_is_found(text):
    assert rewrapped(text)
