"""Decodes bodies directly into structs: msgspec checks the types of the members while it parses.

Reading by a schema takes seven times as long. So the schema reads only the bodies that a struct can't: those with text
beyond ASCII, escapes or unknown members, and invalid bodies, for which it makes the error text.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress
from typing import Annotated, Any, Generic, Literal, TypeVar

import msgspec
from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import astuple

from volstore.core.store.interning import remembering
from volstore.http.json.schema import Boolean, Integer, ListOf, MapOf, Nullable, Object, Schema, SchemaError, Text

T = TypeVar("T")

_Take = Callable[[Any], Any] | None
"""A function that converts a decoded value to what its schema would return, or None if no conversion is needed."""
_BACKSLASH, _DELETE = b"\\\x7f"


class Untypable(Exception):
    """No struct can be made for this schema."""


def has_repeated_keys(body: bytes, encoded: bytes) -> bool:
    """Whether `body` may have a repeated key. `encoded` is the decoded body, encoded again. Each key has a colon, and
    the decoder drops repeated keys, so `encoded` then has fewer colons. Colons in strings are in both, unless they are
    escaped.
    """
    return body.count(b":") != encoded.count(b":") or (
        _BACKSLASH in body and (b"\\u003a" in body or b"\\u003A" in body)
    )


class Typed(Generic[T]):
    """Reads `{name: [member, ...]}`, with the same result as `schema` gives for each member.

    `sent` lists the fields that clients send in a member, and `around` those beside the list, in the clients' order.
    Fields that `schema` doesn't know are ignored and may have any scalar value, except that those in `empty` must be
    empty. A body with other names is left to the schema. The values of the `interned` fields repeat from body to body,
    so each is converted only once.
    """

    def __init__(
        self,
        name: str,
        schema: Object[T],
        most: int,
        sent: tuple[str, ...] = (),
        around: tuple[str, ...] = (),
        empty: tuple[str, ...] = (),
        interned: tuple[str, ...] = (),
    ) -> None:
        member, take = _object(schema, sent, interned)
        list_of = Annotated[list[member], Meta(min_length=1, max_length=most)]  # type: ignore[valid-type]
        fields: list[tuple[str, Any] | tuple[str, Any, Any]] = [(name, list_of)]
        fields.extend((other, (_EMPTY if other in empty else _SCALAR) | UnsetType, UNSET) for other in around)
        self._decoder = msgspec.json.Decoder(msgspec.defstruct("Body", fields, gc=False))
        self._take = take

    def read(self, body: bytes) -> tuple[T, ...] | None:
        """Read a body, or return None if the schema must read it, whether it is valid or not.

        The body must be small enough to be read without yielding to the event loop.
        """
        try:
            found = self._decoder.decode(body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return None
        encoded = _encode(found)
        # Only printable ASCII is accepted here. It has one byte for each character, and no line breaks, as the schema's
        # limits need.
        if _BACKSLASH in encoded or _DELETE in encoded or not encoded.isascii():
            return None
        # A body from Go's client equals the bytes encoded here, but for its final newline. Such a body has no repeated
        # key.
        if not (body.startswith(encoded) and len(body) <= len(encoded) + 1) and has_repeated_keys(body, encoded):
            return None
        try:
            return tuple(map(self._take, astuple(found)[0]))
        except SchemaError:
            return None


_encode = msgspec.json.Encoder().encode
_IGNORED = ""
"""This takes the place of an argument's name for a field that is ignored."""
_SCALAR = bool | int | str | None
_EMPTY = Literal["", None]


def _typed(schema: Schema[Any]) -> tuple[Any, _Take]:
    """Return the type of a struct's field for this schema, and its conversion.

    Absent members and null both give the schema's empty value.
    """
    match schema:
        case Text():
            return Annotated[str, Meta(max_length=schema.longest)], None
        case Integer():
            return Annotated[int, Meta(ge=schema.minimum, le=schema.maximum)], None
        case Boolean():
            return bool, None
        case Nullable():
            return _typed(schema.inner)
        case Object():
            return _object(schema)
        case ListOf():
            member, take = _typed(schema.member)
            list_of = Annotated[list[member], Meta(max_length=schema.most)]  # type: ignore[valid-type]
            return list_of, tuple if take is None else lambda found: tuple(map(take, found))
        case MapOf():
            key, _ = _typed(schema.key)
            member, take = _typed(schema.member)
            if take is not None:
                raise Untypable(schema)
            return Annotated[dict[key, member], Meta(max_length=schema.most)], None  # type: ignore[valid-type]
        case _ if (typed := getattr(schema, "typed", None)) is not None:
            return typed, schema.read
        case _:
            raise Untypable(schema)


def _object(
    schema: Object[T], sent: tuple[str, ...] = (), interned: tuple[str, ...] = ()
) -> tuple[Any, Callable[[Any], T]]:
    """A struct with the members' names, those in `sent` first, and the function that converts it to the schema's
    value."""
    fields: list[tuple[str, Any, Any]] = []
    names: list[str] = []
    takes: dict[str, Callable[[Any], Any]] = {}
    for name in dict.fromkeys((*sent, *schema.members)):
        if name not in schema.members:
            fields.append((name, _SCALAR | UnsetType, UNSET))
            names.append(_IGNORED)
            continue
        argument, member = schema.members[name]
        typed, take = _typed(member)
        fields.append((name, typed | UnsetType | None, UNSET))
        names.append(argument)
        if take is not None:
            takes[argument] = remembering(take) if name in interned else take
    build = schema.build

    def made(found: Any) -> T:
        # Absent, null and empty members get the defaults of `build`.
        values = astuple(found)
        arguments = dict(zip(compress(names, values), filter(None, values)))  # noqa: B905, comparing their lengths takes time
        arguments.pop(_IGNORED, None)
        for argument in filter(arguments.__contains__, takes):
            arguments[argument] = takes[argument](arguments[argument])
        return build(**arguments)

    return msgspec.defstruct("Typed", fields, gc=False), made
