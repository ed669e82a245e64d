"""Gives a table the rows of a backup."""

from collections.abc import Callable, Mapping

from msgspec import Struct
from msgspec.structs import replace


def make_equal[Row: Struct](
    rows: Mapping[str, Row],
    wanted: Mapping[str, Row],
    index: int,
    put: Callable[[Row], object],
    remove: Callable[[str, int], object],
) -> None:
    """Change a table, whose live rows are `rows`, until it has the `wanted` rows. Only a row that really changes gets
    the present index, which wakes those who watch it."""
    for key in list(rows):
        if key not in wanted and key in rows:  # Removing a row may remove others, such as a token's sessions.
            remove(key, index)
    for key, row in wanted.items():
        old, new = rows.get(key), replace(row, modify_index=index)
        if old is None or replace(old, modify_index=index) != new:
            put(new)
