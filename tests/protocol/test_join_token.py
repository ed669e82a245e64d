"""A join token survives being copied by hand, or is refused."""

import pytest

from volstore.protocol.join_token import JoinToken, parse_join_token

TOKEN = JoinToken("node", "0b7c8f0e-51f4-4c0c-9d55-6a1f2f6e3a11", bytes(range(32)), ("s1:4646", "[::1]:4646"))


def test_a_token_may_be_broken_over_lines():
    text = TOKEN.text()
    assert parse_join_token(f"\ufeff {text[:50]}\r\n{text[50:]}\n") == TOKEN


def test_a_token_that_is_cut_anywhere_is_refused():
    text = TOKEN.text()
    for length in range(len("volstore-node-"), len(text)):
        with pytest.raises(ValueError, match="cut short or changed"):
            parse_join_token(text[:length])
