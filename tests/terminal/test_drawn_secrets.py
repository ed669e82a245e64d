"""A token whose answer got lost is made again, because no server can show its secret twice."""

from types import SimpleNamespace

import pytest

from volstore.client import ClientError
from volstore.terminal.drawn_secrets import with_new_secret


def answering(*answers):
    left = iter(answers)
    return SimpleNamespace(put=lambda path, body: next(left))


def test_an_empty_answer_leads_to_another_token():
    assert with_new_secret(answering({}, {"Token": "second"}), "/v1/join/token", {}) == {"Token": "second"}


def test_it_gives_up_with_a_clear_error():
    with pytest.raises(ClientError, match="each answer got lost"):
        with_new_secret(answering({}, {}, {}), "/v1/join/token", {})
