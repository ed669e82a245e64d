"""Connections are counted by client: one with a network of addresses counts once, and can't take all places."""

from __future__ import annotations

import pytest

from volstore.http.limits.capacity import Admission, Ticket, TurnedAway, client_of
from volstore.http.limits.table import FEW_CONNECTIONS


@pytest.mark.parametrize(
    ("address", "client"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("2001:db8:1:2::1", "2001:db8:1:2::/64"),
        ("2001:db8:1:3::1", "2001:db8:1:3::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("::1", "::1"),
        ("", ""),
        ("a:b", "a:b"),
    ],
)
def test_an_ipv6_client_is_its_network(address: str, client: str) -> None:
    assert client_of(address) == client


def test_many_addresses_of_one_network_count_together() -> None:
    admission = Admission(1000, 20)
    answers = [admission.admit(f"2001:db8::{number:x}") for number in range(1, 30)]
    assert sum(isinstance(answer, Ticket) for answer in answers) == 20
    refused = answers[-1]
    assert isinstance(refused, TurnedAway)
    assert refused.status == 429
    assert isinstance(admission.admit("2001:db8:0:1::1"), Ticket)


def test_the_last_places_are_for_clients_that_have_few() -> None:
    admission = Admission(1000, 500)
    answers = [admission.admit(f"10.0.0.{number % 2}") for number in range(1000)]
    assert sum(isinstance(answer, Ticket) for answer in answers) == 900
    refused = answers[-1]
    assert isinstance(refused, TurnedAway)
    assert refused.status == 503
    others = [admission.admit("10.0.0.9") for _ in range(FEW_CONNECTIONS + 1)]
    assert [isinstance(answer, Ticket) for answer in others] == [True] * FEW_CONNECTIONS + [False]


def test_a_proxy_on_this_machine_may_take_all_places() -> None:
    admission = Admission(100, None)
    assert all(isinstance(admission.admit("127.0.0.1"), Ticket) for _ in range(100))
    assert isinstance(admission.admit("127.0.0.1"), TurnedAway)
