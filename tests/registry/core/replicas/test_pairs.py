"""The table of requests in volstore/registry/core/replicas/README.md, tried on every pair."""

from itertools import product

import pytest

from volstore.protocol.replicas import BEHIND, CURRENT, UNPROVEN, Copy, Pair
from volstore.registry.core.replicas.requests import RULES, decide

STATES, ANYBODY = (CURRENT, UNPROVEN, BEHIND), ("", "own", "other")
FIELDS = {
    **dict.fromkeys(("own", "other"), STATES),
    **dict.fromkeys(("owner", "ousted", "witness", "chosen"), ANYBODY),
    "blank": (False, True),
}
TABLE = {
    "promote": [("own=current owner=,own", "owner=own")],
    "take-over": [
        ("own=current", "owner=own"),
        ("other=current", "other=unproven"),
        ("ousted=own", "ousted="),
        ("owner=other", "ousted=other"),
    ],
    "alone": [("own=current owner=own", ""), ("other=current", "other=unproven")],
    "parted": [("own=current owner=,own", "other=behind")],
    "resync": [("own=current,unproven owner=,own", "own=current other=unproven chosen=")],
    "in-step": [
        ("own=current,unproven other=current,unproven", "witness=own"),
        ("witness=other", "own=current other=current witness="),
        ("owner=own witness=,own", None),
    ],
    "let-go": [("", ""), ("owner=own", "owner="), ("ousted=own", "ousted=")],
    "detached": [("", ""), ("own=current other=current,unproven", "own=unproven")],
    "formatted": [("own=current owner=own", "blank=")],
    "went-back": [("", "own=behind"), ("chosen=own", "chosen=")],
}
"""Each line has a condition, with commas between alternatives, and the changes that follow. The request is refused if
its first condition doesn't hold, or if the changes are None. Every request also ends the word of an earlier witness."""


def fields(words):
    return dict(word.split("=") for word in words.split())


def holds(condition, before):
    return all(before[name] in values.split(",") for name, values in fields(condition).items())


def expected(name, before):
    changes = [words for condition, words in TABLE[name] if holds(condition, before)]
    if not holds(TABLE[name][0][0], before) or None in changes:
        return None
    return before | {"witness": ""} | fields(" ".join(changes))


def pair(order, own, other, blank, **roles):
    copies = Copy("own", "a", "vg0", "10.0.0.1", own), Copy("other", "b", "vg0", "10.0.0.2", other)
    return Pair(copies[::order], 7, blank=bool(blank), **roles)


@pytest.mark.parametrize("name", RULES)
def test_a_request_does_what_the_table_says_and_nothing_else(name):
    for values in product(*FIELDS.values()):
        before = dict(zip(FIELDS, values, strict=True))
        after = expected(name, before)
        for order in (1, -1):
            decided = decide(pair(order, **before), "a", name)
            assert (None if isinstance(decided, str) else decided) == (after and pair(order, **after)), before
