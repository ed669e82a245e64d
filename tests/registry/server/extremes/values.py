"""Finds the fields of a command from its type, and makes copies of the command with an extreme value in one field."""

import json
import math
from contextlib import suppress
from functools import cache
from typing import Any

from msgspec import inspect as types
from msgspec.structs import replace

NUMBERS = (2**64 - 1, 2**63 - 1, -(2**63), 2**52, 2**33 - 1, -1, 0, 1)
FRACTIONS = (math.nan, math.inf, -math.inf, 1.7e308, 5e-324, -1.0)
TEXTS = ("9" * 65_536, "", "9" * 18, "-1", "nan", "1e999", "²", "2562047h", "1ns", "\0{%s\n\U0010ffff")
"""Attributes, parameters and facts are texts that hold numbers and durations."""
DEEP_JSON = '{"x":' + "[" * 20_000 + "]" * 20_000 + "}"

type_of = cache(types.type_info)
_OBJECT = type_of(dict[str, Any])


def fields(command):
    """Yield the name of each field, its extreme values, and a function that puts such a value into the command.

    The fields of parts that the command leaves out are included, and so are those of JSON in a text.
    """
    return _fields(type_of(type(command)), command, type(command).__name__, lambda new: new)


def _fields(kind, value, name, put):
    match kind:
        case types.BoolType():
            yield name, (not value,), put
        case types.IntType():
            yield name, NUMBERS, put
        case types.FloatType():
            yield name, FRACTIONS, put
        case types.LiteralType():
            yield name, kind.values, put
        case types.StrType():
            yield name, TEXTS, put
            yield from _in_json(value, name, put)
        case types.BytesType():
            yield name, (b"", b"\xff" * 5000), put
            yield from _in_json(value, name, lambda new: put(new.encode()))
        case types.AnyType():
            if value is not None:
                yield from _fields(_OBJECT if isinstance(value, dict) else type_of(type(value)), value, name, put)
            yield f"{name}?", (None, NUMBERS[0], *FRACTIONS), put
        case types.UnionType():
            if kind.includes_none:
                yield f"{name}?", (None,), put
            fitting = next((one for one in kind.types if getattr(one, "cls", None) is type(value)), kind.types[0])
            yield from _fields(fitting, _blank(fitting) if value is None else value, name, put)
        case _:
            if isinstance(kind, types.CollectionType | types.DictType):
                yield name, (type(value)(),), put
            for step, part_kind, part, with_part in _parts(kind, value):
                yield from _fields(part_kind, part, name + step, lambda new, whole=with_part: put(whole(new)))


def _parts(kind, value):
    """Yield each part's name, type and value, and a function that returns the whole with another value there."""
    match kind:
        case types.StructType():
            for one in kind.fields:
                key = one.name
                yield f".{key}", one.type, getattr(value, key), lambda new, key=key: replace(value, **{key: new})
        case types.DictType():
            items = value or {_blank(kind.key_type): _blank(kind.value_type)}
            for key, item in items.items():
                yield f"[{key}]", kind.value_type, item, lambda new, key=key: {**value, key: new}
            yield " key", kind.key_type, key, lambda new: {**value, new: item}
        case types.TupleType():
            for at, item_kind in enumerate(kind.item_types):
                yield f"[{at}]", item_kind, value[at], lambda new, at=at: (*value[:at], new, *value[at + 1 :])
        case types.CollectionType():
            first, *rest = value or [_blank(kind.item_type)]
            yield "[]", kind.item_type, first, lambda new: type(value)([new, *rest])
        case _:
            raise TypeError(f"add the extreme values of {kind}")


def _in_json(text, name, put):
    document = None
    with suppress(ValueError):  # Most texts aren't JSON.
        document = json.loads(text)
    if isinstance(document, dict):
        yield f"{name} nested", (DEEP_JSON,), put
        yield from _fields(_OBJECT, document, f"{name} JSON", lambda new: put(json.dumps(new)))


def _blank(kind):
    match kind:
        case types.StructType():
            return kind.cls(**{one.name: _blank(one.type) for one in kind.fields if one.required})
        case types.TupleType():
            return tuple(map(_blank, kind.item_types))
        case types.LiteralType():
            return kind.values[0]
        case types.UnionType():
            return _blank(kind.types[0])
        case types.CollectionType():
            return ()
    return {types.StrType: "x", types.BytesType: b"", types.DictType: {}, types.BoolType: False}.get(type(kind), 0)
