"""Indenting in pieces gives the same bytes as indenting at once."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from volstore.registry.http.json import replies

TEXTS = st.text('a,[]{}"\\\né', max_size=6)
VALUES = st.recursive(
    TEXTS | st.integers(0, 99), lambda inner: st.lists(inner) | st.dictionaries(TEXTS, inner), max_leaves=20
)


@given(VALUES, st.integers(1, 30))
def test_the_pieces_make_the_whole(value: object, size: int) -> None:
    document = msgspec.json.encode(value)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replies, "PIECE", size)
        assert b"".join(replies.indented(document)) == msgspec.json.format(document, indent=4) + b"\n"


def test_a_long_list_has_short_pieces() -> None:
    document = msgspec.json.encode({"Changed": [{"ID": "v" * 100}] * 5000})
    assert max(map(len, replies.indented(document))) < 2 * replies.PIECE
