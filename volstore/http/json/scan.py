"""Scans a JSON document before it is decoded: its depth, its number of values, and the places of a list's members.

A decoder makes objects of up to thirty times the size of their text, and can't be interrupted. So the text is scanned
first, by the fast searches of `bytes`, in pieces of CHUNK bytes with turns for other tasks in between. This doesn't
check whether the text is valid JSON.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from volstore.http.json.misshapen import TooLarge
from volstore.http.json.shape import Misshapen, too_many

DEEPEST = 32
"""The most levels of objects and arrays in a document."""
CONTAINER_WEIGHT = 3
"""The weight of an object or array, in values: it takes some 200 bytes of memory, a short string 50."""
CHUNK = 8 * 1024
"""Bytes scanned in one turn of the loop: 2 ms in the worst case."""

_WEIGHTLESS = bytes(range(256)).translate(None, b",[{")
_BRACKET = re.compile(rb"[\[\]{}]")
_SPACE = re.compile(rb"[ \t\r\n]*+")
_SCALAR = re.compile(rb'"(?:[^"\\]++|\\.)*+"|[-+.\w]++')


def too_heavy(most: int) -> Misshapen:
    return TooLarge(
        f"too many values: at most {most} are taken (an object or an array counts as {CONTAINER_WEIGHT} of them)"
    )


def too_deep() -> Misshapen:
    return Misshapen(f"the JSON document is nested too deeply: at most {DEEPEST} levels are taken")


def weight_at_most(body: bytes) -> int:
    """An upper bound of what `Outline.weight` would be, much faster: it counts inside strings too."""
    marks = body.translate(None, _WEIGHTLESS)
    commas = marks.count(b",")
    return commas + CONTAINER_WEIGHT * (len(marks) - commas) + 1


@dataclass(slots=True)
class Outline:
    """The result of a scan. `weight` counts the values, an object or array as CONTAINER_WEIGHT. `list_start` and
    `list_end`: the places of the searched list (-1 if it isn't there). `members`: those of the objects and arrays in
    it.
    """

    weight: int = 1
    list_start: int = -1
    list_end: int = -1
    members: list[tuple[int, int]] = field(default_factory=list)


def outline(body: bytes, found: Outline, most: int, name: str = "", most_members: int = 0) -> Iterator[None]:
    """Fill `found`; yields after each CHUNK. `name`: find this member of the outermost object, an array. Raises
    Misshapen if the document is deeper than DEEPEST or heavier than `most`, or if the array has more than
    `most_members`.
    """
    # If the name is spelled differently or repeated, the second list isn't found here; the reader handles it.
    key = re.compile(rb'(?<!\\)"%s"[ \t\r\n]*:[ \t\r\n]*\Z' % re.escape(name.encode())) if name else None
    start, inside, depth, strings, first = 0, False, 0, 0, -1
    while start < len(body):
        chunk = body[start : start + CHUNK]
        if (len(chunk) - len(chunk.rstrip(b"\\"))) % 2:
            chunk = body[start : start + CHUNK + 1]  # skip the escaped character after the backslash
        blank, inside, quotes = without_texts(chunk, inside)
        found.weight += blank.count(b",") + CONTAINER_WEIGHT * (blank.count(b"[") + blank.count(b"{"))
        strings += (quotes + 1) // 2
        for bracket in _BRACKET.finditer(blank):
            at = start + bracket.start()
            if bracket[0] in b"[{":
                depth += 1
                if depth > DEEPEST:
                    raise too_deep()
                if depth == _MEMBER:
                    first = at
                elif (
                    depth == _LIST
                    and bracket[0] == b"["
                    and key is not None
                    and found.list_start < 0
                    and key.search(body[max(0, at - len(name) - _MOST_SPACE) : at])
                ):
                    found.list_start = at
            else:
                depth -= 1
                if depth < 0:  # No decoder reads beyond it, and closing brackets have no weight that would stop us.
                    start = len(body)
                    break
                if found.list_start < 0 or found.list_end >= 0:
                    continue
                if depth == _LIST:
                    if len(found.members) == most_members:
                        raise too_many(f"more than {most_members} elements", most_members).inside(name)
                    found.members.append((first, at + 1))
                elif depth < _LIST:
                    found.list_end = at + 1
        # Valid JSON has at most two strings for each value: a key and the value.
        if found.weight > most or strings > 2 * most + len(body) // CHUNK:
            raise too_heavy(most)
        start += len(chunk)
        yield


def places(body: bytes, found: Outline, name: str, longest: int) -> Iterator[tuple[int, int]]:
    """The places of all members of the list: those in `found`, and the strings, numbers and words of up to `longest`
    bytes between them. Raises Misshapen for anything else."""
    ends, last = dict(found.members), found.list_end - 1
    at, number = _after_space(body, found.list_start + 1), 0
    while at < last:
        start = _after_space(body, at + 1) if number else at
        end = ends.get(start)
        if end is None and (scalar := _SCALAR.match(body, start, min(last, start + longest))):
            end = scalar.end()
        if end is None or (number and body[at : at + 1] != b","):
            raise Misshapen("expected objects with commas between them").inside(number).inside(name)
        yield start, end
        at, number = _after_space(body, end), number + 1


def _after_space(body: bytes, at: int) -> int:
    space = _SPACE.match(body, at)
    return space.end() if space else at


_LIST, _MEMBER = 2, 3
"""The depths of a list in the outermost object, and of the list's members."""
_MOST_SPACE = 64
"""Bytes around the colon before the list."""


def without_texts(chunk: bytes, inside: bool) -> tuple[bytes, bool, int]:
    """`chunk` with zeros in place of strings, whether it ends inside a string, and its number of quotes. `inside`:
    whether it begins inside one.
    """
    if b"\\" in chunk:
        chunk = chunk.replace(b"\\\\", b"__").replace(b'\\"', b"__")
    pieces = chunk.split(b'"')
    first = 0 if inside else 1
    pieces[first::2] = map(bytes, map(len, pieces[first::2]))
    return b'"'.join(pieces), inside ^ (len(pieces) % 2 == 0), len(pieces) - 1
