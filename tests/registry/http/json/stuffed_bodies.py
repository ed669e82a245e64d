"""Hostile bodies that fit a route's own schema, so that the route doesn't refuse them at their first key."""

from collections.abc import Iterator
from typing import Any

from volstore.registry.http.json.reader import PIECE_WEIGHT, weight_at_most
from volstore.registry.http.json.schema import MOST_MEMBERS

Schema = dict[str, Any]

_LEAST = {"string": b'"x"', "integer": b"1", "number": b"1", "boolean": b"true", "array": b"[]"}
_AROUND = 500
"""Bytes left for everything around the stuffed value."""


def stuffed(schema: Schema, size: int, place: str = "") -> Iterator[tuple[str, bytes]]:
    """Bodies of at most `size` bytes, with their names. In each, one text, array or map is as large as it can be."""
    for other in schema.get("anyOf", ())[:1]:
        yield from stuffed(other, size, place)
    for name, member in schema.get("properties", {}).items():
        for where, value in stuffed(member, size, f"{place}.{name}"):
            yield where, _object(schema, {name: value})
    kind, room = _kind(schema), size - _AROUND
    if kind == "string":
        yield f"a long {place}", b'"%b"' % (b"a " * (min(schema.get("maxLength", room), room) // 2))
    elif kind == "array":
        member = schema.get("items", {})
        for count in _counts(least := _least(member), room):
            yield f"{count} in {place}", b"[%b]" % b",".join([least] * count)
        yield from ((where, b"[%b]" % value) for where, value in stuffed(member, size, f"{place}[]"))
    elif kind == "object" and "properties" not in schema:
        member = found if isinstance(found := schema.get("additionalProperties"), dict) else {}
        for count in _counts(pair := b'"k%06x":' + _least(member), room * 3 // 4):
            yield f"{count} in {place}", b"{%b}" % b",".join(pair % number for number in range(count))
        yield f"a deep {place}", b'{"k":%b}' % (b"[" * 2000 + b"]" * 2000)
        yield from ((where, b'{"k":%b}' % value) for where, value in stuffed(member, size, f"{place}[]"))


def _counts(member: bytes, room: int) -> list[int]:
    """Just within each bound, and as many as there is room for."""
    fit = room // (len(member) + 1)
    light = (PIECE_WEIGHT - 100) // weight_at_most(member)
    return sorted({min(count, fit) for count in (MOST_MEMBERS, light, 10 * MOST_MEMBERS, fit)})


def _kind(schema: Schema) -> str:
    kind = schema.get("type", "")
    return str(kind[0] if isinstance(kind, list) else kind)


def _least(schema: Schema) -> bytes:
    return _LEAST.get(_kind(schema)) or _object(schema, {})


def _object(schema: Schema, given: dict[str, bytes]) -> bytes:
    members = {name: _least(schema["properties"][name]) for name in schema.get("required", ())} | given
    return b"{%b}" % b",".join(b'"%b":%b' % (name.encode(), value) for name, value in members.items())
