"""What a mounted volume uses, in words."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from volstore.cli.common.output import bytes_text


def space_text(usage: Mapping[str, Any] | None) -> str:
    """`1.0 GiB of 10 GiB (10%)`; "" if it isn't known, as for a block device."""
    return _text(usage, "Bytes", bytes_text)


def inodes_text(usage: Mapping[str, Any] | None) -> str:
    return _text(usage, "Inodes", "{:,}".format)


def _text(usage: Mapping[str, Any] | None, unit: str, shown: Callable[[int], str]) -> str:
    used, available, total = ((usage or {}).get(name + unit, 0) for name in ("Used", "Available", "Total"))
    whole = used + available if available else total  # as df has it
    return f"{shown(used)} of {shown(whole)} ({used / whole:.0%})" if whole and (used or available) else ""
