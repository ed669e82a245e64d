"""The base of the API's views: structs with Go's spelling of every key, sorted by it.

The schemas of the OpenAPI document are derived from them. A field of type `None` is always null in answers, like the
secrets of a volume.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

_UPPER_CASE = ("id", "csi", "ttl", "http", "dc", "fs", "tls", "json", "gc", "acl")
_ACRONYMS = {**{word: word.upper() for word in _UPPER_CASE}, "ids": "IDs"}


def go_name(field: str) -> str:
    """`external_id` as `ExternalID`."""
    return "".join(_ACRONYMS.get(word, word.capitalize()) for word in field.split("_"))


class View(Struct, rename=go_name):
    """The base of all views. Fields are written in their order, which must be alphabetical."""


class IndexView(View):
    """An answer with only an index, for clients that need a body."""

    index: int


_encoder = msgspec.json.Encoder(order="deterministic")
encode = _encoder.encode
encode_into = _encoder.encode_into


ZERO_TIME = "0001-01-01T00:00:00Z"
"""Go's zero time. Its clients send and expect it for "never"."""
