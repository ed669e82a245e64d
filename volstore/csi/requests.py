"""Reads the fields of CSI's requests, and builds common parts of answers, for the plugins that come with volstore."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from volstore.csi.dir_plugin.serving import Refusal

_AFTER = "after:"
"""A page's token is this and the last ID, so it stays valid while volumes come and go."""
_Item = TypeVar("_Item")


class Range(NamedTuple):
    """The bytes that a caller asks for; 0 is no limit."""

    least: int = 0
    most: int = 0


def required(request: dict[str, Any], name: str) -> str:
    """Raises Refusal."""
    if not request.get(name):
        raise Refusal("INVALID_ARGUMENT", f"{name} is missing")
    return str(request[name])


def path_in(request: dict[str, Any], name: str) -> Path:
    """A path as mountinfo names it. The path itself isn't looked at: its file system may be dead. Raises Refusal."""
    path = Path(required(request, name))
    if not path.is_absolute() or "\0" in str(path):
        raise Refusal("INVALID_ARGUMENT", f"{name} is no absolute path")
    return path.parent.resolve() / path.name


def size_range(request: dict[str, Any]) -> Range:
    """Raises Refusal."""
    stated = request.get("capacity_range", {})
    wanted = Range(stated.get("required_bytes", 0), stated.get("limit_bytes", 0))
    if min(wanted) < 0:
        raise Refusal("INVALID_ARGUMENT", "capacity_range is negative")
    if 0 < wanted.most < wanted.least:
        raise Refusal("OUT_OF_RANGE", "limit_bytes is less than required_bytes")
    return wanted


def segments_of(topology: dict[str, Any]) -> dict[str, str]:
    """The keys of a topology ignore case."""
    return {key.lower(): value for key, value in topology.get("segments", {}).items()}


def page(request: dict[str, Any], items: Mapping[str, _Item], entry: Callable[[_Item], object]) -> dict[str, Any]:
    """The answer to a list's request. `items` are by ID, in order. Raises Refusal."""
    most, token = request.get("max_entries", 0), request.get("starting_token") or _AFTER
    if most < 0:
        raise Refusal("INVALID_ARGUMENT", "max_entries is negative")
    if not token.startswith(_AFTER):
        raise Refusal("ABORTED", "starting_token is none of this plugin: begin again without one")
    left = [id for id in items if id > token.removeprefix(_AFTER)]
    shown = left[: most or None]
    more = {"next_token": _AFTER + shown[-1]} if len(shown) < len(left) else {}
    return {"entries": [entry(items[id]) for id in shown], **more}


def rpcs(*names: str) -> dict[str, Any]:
    """The answer to a question for a service's capabilities."""
    return {"capabilities": [{"rpc": {"type": name}} for name in names]}
