"""Writes files of settings as TOML, for `volstore setup`, `volstore init` and drills. Python only reads TOML."""

from __future__ import annotations

import json
from collections.abc import Mapping


def toml(heading: str, settings: Mapping[str, object], comments: Mapping[str, str] | None = None) -> bytes:
    """A file that begins with the comment `heading`. Each of `comments` stands above the setting of its name."""
    lines = [f"# {heading}\n"]
    for name, value in settings.items():
        if comments and name in comments:
            lines.append(f"# {comments[name]}\n")
        lines.append(f"{toml_line(name, value)}\n")
    return "".join(lines).encode()


def toml_line(name: str, value: object) -> str:
    """`value` is a string, a path, a number, a boolean, or a list of those. They look as in JSON, with two exceptions:
    TOML refuses JSON's surrogate pairs, and it wants the character DEL escaped."""
    text = json.dumps(value, default=str, ensure_ascii=False).replace("\x7f", "\\u007f")
    return f"{name} = {text}"
