"""The last field of a row or a command, `extras`, to which later feature levels add their fields.

A row is an array, so a further field would change the bytes of every row (frozen.py). Extras are a map without the
fields that have their defaults, so a further field changes the bytes only of those rows that use it. "Add a field to
a row or a command" in docs/contributing/recipes.md has the steps.
"""

from dataclasses import dataclass
from functools import cache
from typing import Any

from msgspec import Struct, structs

from volstore.registry.core.store.frozen import Frozen

DEFAULTS = (None, False, 0, "", b"", ())
"""The defaults that a field of extras may have. msgspec leaves a field out only if its value is the default's very
object, and Python has just one object for each of these. With any other default, the bytes of a row would depend on
whether the server has built the row or has read it from a snapshot."""


@dataclass(frozen=True, slots=True)
class Since:
    """Names the feature level from which a field may be set, as in `note: Annotated[str, Since(16)] = ""`."""

    level: int


class Extras(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """The base of all extras. New fields go at the end, and a released field keeps its name, type and default."""


@cache
def levels_of(kind: type[Extras]) -> tuple[int, ...]:
    """Return the level of each field. Raises TypeError if a field isn't declared as its bytes require."""
    levels = []
    for field in structs.fields(kind):
        marks = [mark for mark in getattr(field.type, "__metadata__", ()) if isinstance(mark, Since)]
        if not marks or not any(field.default is default for default in DEFAULTS):
            raise TypeError(f"{kind.__name__}.{field.name} needs Since(LEVEL), and one of the defaults {DEFAULTS}")
        levels.append(marks[0].level)
    return tuple(levels)


def level_needed(extras: Extras) -> int:
    """Return the feature level that a member needs to read these extras. It is 0 if no field is set."""
    fields = zip(structs.astuple(extras), extras.__struct_defaults__, levels_of(type(extras)), strict=True)
    return max((level for value, default, level in fields if value is not default), default=0)


def extended[Row: Frozen](row: Row, last_form: type[Row], extras: Extras) -> Row:
    """Return the row with these extras. `last_form` is the row's form that has the field `extras`.

    Only a row with a field set gets that form, so a row without such a field keeps bytes that older levels can read.
    """
    fields: dict[str, Any] = structs.asdict(row) | {"extras": extras}
    if level_needed(extras):
        return last_form(**fields)
    del fields["extras"]
    form: type[Row] = last_form.__mro__[1] if isinstance(row, last_form) else type(row)
    return form(**fields)
