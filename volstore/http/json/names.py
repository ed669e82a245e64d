"""Matches keys of JSON objects with known members, in any case, as Go's decoder does.

A key that is exactly a member's name is that member. Otherwise one that differs in case alone is, as Go's decoder has
it, unless both are there. `unknown.py` has the rule for any other key. Those with null, zero or empty values are
ignored without a warning, as Go's clients send every field that they know.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from volstore.http.json.errors import SchemaError
from volstore.http.json.unknown import LENIENCE, NearMisses


class Names:
    """`members` are read. `passed` are ignored: the registry computes them, and clients send them back.
    `with_namespace`: the object may name the namespace of its whole request, as Go's WriteRequest does.
    """

    __slots__ = ("_by_fold", "_expected", "_members", "_near", "_passed", "_with_namespace")

    def __init__(self, members: Iterable[str], passed: Iterable[str] = (), *, with_namespace: bool = False) -> None:
        self._members, self._passed = frozenset(members), frozenset(passed)
        self._by_fold = {name.lower(): name for name in (*self._passed, *self._members)}
        self._expected = ", ".join(sorted(self._members))
        self._with_namespace = with_namespace
        self._near: NearMisses | None = None

    def exact(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        """`value` with only the members, each under its exact name. Raises SchemaError."""
        if value.keys() <= self._members:
            return value
        found: dict[str, Any] = {}
        for name, member in value.items():
            meant = name if name in self._members else self._by_fold.get(name.lower(), "")
            if not meant:
                if not _says_nothing(member):
                    try:
                        self._unknown(name, member)
                    except SchemaError as error:
                        raise error.inside(name) from None
            elif meant in self._members:
                if meant in found or (meant != name and meant in value):
                    raise SchemaError(f"the field {meant} is there twice, in two spellings").inside(name)
                found[meant] = member
        return found

    def _unknown(self, name: str, value: object) -> None:
        lenience = LENIENCE.get()
        if self._near is None:
            self._near = NearMisses(self._members)
        if lenience is not None and self._with_namespace and name.lower() == "namespace":
            lenience.namespace(value)
        elif lenience is None or not lenience.field(name, value, self._near):
            raise SchemaError(f"unknown field, expected one of: {self._expected}")

    def any_of(self, value: Mapping[str, Any]) -> bool:
        """Whether the object has any of the members, in any case."""
        return any(self._by_fold.get(name.lower(), "") in self._members for name in value)


def _says_nothing(value: object) -> bool:
    return not value


REQUESTS = ("Region", "SecretID")
"""Fields that Go's clients add to requests (WriteRequest). The region is checked in the query, and a token in a body is
ignored."""
