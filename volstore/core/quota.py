"""Bounds what a caller can make every server do and hold. Commands declare their `cost` and `quota` with these.

Cost is the work in `apply`, in bytes of rows that every server encodes and hashes. A short request can name much. So
the estimate counts the stored rows that it names, without its own bytes.

The quota bounds the bytes of a namespace. Each table has the bound for itself, so that too many volumes don't stop
allocations. A full table refuses only what makes it grow. The server that gets a request checks this, not `apply`: the
bound is its setting, and commands keep their effect. So the requests under way may exceed it.
"""

from __future__ import annotations

from msgspec.msgpack import encode

from volstore.core.rules import Refusal, short
from volstore.core.state import State

HISTORY_SHARE = 8
"""So many bytes of a volume's history count as one of its row: they are only hashed."""
LEAST_REWRITTEN = 2048
"""A short row costs as much as one of so many bytes, with its indexes and events."""
LOOKED_AT = LEAST_REWRITTEN // 4
"""The cost of a row that is compared, or of one more claim of a rewritten volume."""
WITH_CLAIMS = 2
"""Claims are part of their volumes' rows. They are taken until those have so many times the bound."""
SMALL_STUB_BYTES = 1024
"""An allocation may always grow to this size, and double when it ends: its end releases its claims."""
REWRITTEN_BYTES = 2 * 1024 * 1024
"""The most bytes of stored volumes that one batch may name. `apply` encodes and hashes all of each in one turn of the
loop, however little the request says about it."""
VOLUMES_OF_ONE = 512
"""The most volumes that one allocation may claim. Its end frees them all in one turn of the loop."""


def volume_cost(state: State, namespace: str, id: str) -> int:
    """The cost to store a volume again; 0 if there is none."""
    size = state.volume_bytes(namespace, id)
    return size and size + state.recorder.table.bytes_of((namespace, id)) // HISTORY_SHARE


def any_grows(old: object, given: object, *fields: str) -> bool:
    return any(len(encode(getattr(given, name))) > len(encode(getattr(old, name))) for name in fields)


def namespace_full(namespace: str, what: str, most_bytes: int) -> Refusal:
    return Refusal(
        413,
        f"validation: the {what} of namespace {short(namespace)} have reached {most_bytes} bytes: remove some, or ask "
        "an operator to raise limits_namespace_bytes",
    )
