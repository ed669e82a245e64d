"""Helpers that the tests of the drills' checks share."""

from volstore.drill.checks.linearizability import Operation


def write(start: float, end: float | None, value: object) -> Operation:
    return Operation(start, end, ("write", value), True)


def read(start: float, end: float | None, value: object) -> Operation:
    return Operation(start, end, ("read",), value)


GOOD = {
    "nothing happened": [],
    "one after the other": [write(0, 1, "a"), read(2, 3, "a"), write(4, 5, "b"), read(6, 7, "b")],
    "a read beside a write may see it": [write(0, 10, "a"), read(1, 2, "a")],
    "a read beside a write may miss it": [write(0, 10, "a"), read(1, 2, None)],
    "writes beside each other take any order": [write(0, 10, "a"), write(0, 10, "b"), read(11, 12, "a")],
    "a write without an answer may have happened": [write(0, None, "a"), read(5, 6, "a")],
    "a write without an answer may never happen": [write(0, None, "a"), read(5, 6, None)],
    "a write without an answer may happen late": [write(0, None, "a"), read(5, 6, None), read(7, 8, "a")],
    "a deletion says whether there was anything": [
        write(0, 1, "a"),
        Operation(2, 3, ("delete",), True),
        Operation(4, 5, ("delete",), False),
    ],
    "a lost deletion explains an empty register": [
        write(0, 1, "a"),
        Operation(2, None, ("delete",)),
        read(4, 5, None),
    ],
    "a comparison that fails changes nothing": [
        write(0, 1, "a"),
        Operation(2, 3, ("cas", "b", "c"), False),
        read(4, 5, "a"),
    ],
}
