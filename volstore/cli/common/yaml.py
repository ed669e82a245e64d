"""Writes JSON's values as YAML, in the block style that people expect."""

from __future__ import annotations

import json
import re
from typing import Any

from volstore.common.text import in_quotes

_PLAIN = re.compile(r"[A-Za-z_/][\w./-]*( [\w./-]+)*", re.ASCII)
_NO_STRINGS = frozenset(("true", "false", "yes", "no", "on", "off", "y", "n", "null"))
"""Words that YAML 1.1 reads as other values, in capitals, too."""


def to_yaml(value: Any) -> str:
    return "\n".join(_lines(value))


def _lines(value: Any) -> list[str]:
    lines: list[str] = []
    if isinstance(value, dict) and value:
        for key in sorted(value):
            first, *rest = _lines(value[key])
            if value[key] and isinstance(value[key], dict | list):
                lines += [f"{_scalar(key)}:", f"  {first}", *(f"  {line}" for line in rest)]
            else:
                lines.append(f"{_scalar(key)}: {first}")
    elif isinstance(value, list) and value:
        for item in value:
            first, *rest = _lines(item)
            lines += [f"- {first}", *(f"  {line}" for line in rest)]
    else:
        lines.append(_scalar(value))
    return lines


def _scalar(value: Any) -> str:
    """As in JSON, but without quotes if a string can't be mistaken for another value."""
    if isinstance(value, str) and _PLAIN.fullmatch(value) and value.lower() not in _NO_STRINGS:
        return value
    return in_quotes(value) if isinstance(value, str) else json.dumps(value)
