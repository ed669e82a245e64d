"""Writes HCL that `parser` reads."""

import json
import re
from typing import Any

from volstore.common.text import in_quotes

Body = list[tuple[str, Any]]
"""These are the items of a block, in order. Each value is a text, a number, a list of texts, or the body of another
block. An empty list is an empty block, so a list of texts that may be empty is a tuple."""

_UNITS = ("EiB", "PiB", "TiB", "GiB", "MiB", "KiB")
_INTERPOLATION = re.compile(r"\$(?=\{)")


def map_body(mapping: dict[str, str]) -> Body:
    """Write a map. Its keys are quoted, because they may be any text."""
    return [(quoted(name), value) for name, value in sorted(mapping.items())]


def size_text(number: int) -> str | int:
    """Write a size in the largest unit that leaves no remainder."""
    for power, unit in zip(range(len(_UNITS), 0, -1), _UNITS, strict=True):
        if number % 1024**power == 0:
            return f"{number // 1024**power}{unit}"
    return number


def body_text(body: Body, depth: int = 0) -> str:
    """Write a block's body: first the values, with their equals signs aligned, and then the inner blocks."""
    margin = "  " * depth
    values = [(name, value) for name, value in body if not _is_block(value)]
    width = max((len(name) for name, _ in values), default=0)
    lines = [f"{margin}{name:<{width}} = {_value(value)}\n" for name, value in values]
    for name, value in body:
        if _is_block(value):
            lines.append("\n" if values else "")
            lines.append(f"{margin}{name} {{\n{body_text(value, depth + 1)}{margin}}}\n")
    return "".join(lines)


def _is_block(value: Any) -> bool:
    return isinstance(value, list) and (not value or isinstance(value[0], tuple))


def _value(value: Any) -> str:
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(quoted, value))}]"
    return quoted(value) if isinstance(value, str) else json.dumps(value)


def quoted(text: str) -> str:
    """Quote a text. `${` is escaped, because it would begin an expression, inside which a quote doesn't end the
    string."""
    return _INTERPOLATION.sub(r"\\u0024", in_quotes(text))
