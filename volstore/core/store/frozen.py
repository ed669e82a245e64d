"""The base of all values that are stored, replicated or written to disk: frozen structs, encoded as msgpack arrays."""

from __future__ import annotations

from typing import Any

from msgspec import Struct


class Frozen(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """Base of all. A field is only ever added at the end, with a default, so that a newer server reads an older
    snapshot. A surplus field is an error: an older server that dropped it would diverge.

    The garbage collector doesn't see such values: they are trees that are never changed, so no cycle can go through
    one. Otherwise a full collection would pause a server with a large state for 100 ms or more. So a value must never
    refer to a live object (a task, a callback, a server).
    """


NOTHING: dict[str, Any] = {}
"""One shared empty mapping for all rows. They are never changed in place, and six dictionaries each would take 480
bytes."""
