"""The names of the objects that a command changes, for people and the audit log."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.core.commands import Command, DetachVolume
from volstore.core.store.frozen import Frozen

_ROWS = ("volumes", "allocations", "claims")
_ROW = ("volume", "node", "pool")
_NAMES = ("id", "accessor_id", "node_id", "name", "volume_id", "external_id")
"""The fields that may name a row; the first non-empty one counts."""


def named_in(command: Command) -> Iterator[str]:
    """The names of all objects in `command`: `NAMESPACE/ID` if the namespace is known, otherwise the ID or name. A
    claim gives its volume, then its allocation, and a detach its node. Commands about the whole cluster give none.
    """
    namespace = getattr(command, "namespace", "")
    for field in _ROWS:
        for row in getattr(command, field, ()):
            yield _name(row, namespace)
    for field in _ROW:
        if (row := getattr(command, field, None)) is not None:
            yield _name(row)
    if own := _name(command):
        yield own
    if allocation := getattr(command, "allocation_id", ""):
        yield f"{namespace}/{allocation}"
    if isinstance(command, DetachVolume):
        yield command.node_id


def _name(row: Frozen, namespace: str = "") -> str:
    name = next((value for field in _NAMES if (value := getattr(row, field, ""))), "")
    namespace = namespace or getattr(row, "namespace", "")
    return f"{namespace}/{name}" if name and namespace else name
