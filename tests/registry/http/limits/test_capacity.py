"""What callers hold: connections by client, waiters, and long answers."""

import asyncio

import pytest

from volstore.registry.http.errors import Overloaded
from volstore.registry.http.limits.capacity import (
    Admission,
    LongAnswers,
    Ticket,
    TurnedAway,
    WaitersOfCallers,
    client_of,
)
from volstore.registry.http.limits.table import FEW_CONNECTIONS, LONG_ANSWERS_AT_WORK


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


def test_waiters_count_while_they_wait_and_no_longer() -> None:
    waiters = WaitersOfCallers(2)
    with waiters.one("a"), waiters.one("a"), waiters.one("b"):
        with pytest.raises(Overloaded), waiters.one("a"):
            raise AssertionError("a third one waits")
        with waiters.one("b"):
            pass
    with pytest.raises(ValueError, match="hung up"), waiters.one("a"):
        raise ValueError("hung up")
    with waiters.one("a"), waiters.one("a"):
        pass
    assert not waiters.of_callers


async def test_long_answers_begin_in_order_and_one_that_leaves_holds_nobody_up() -> None:
    answers = LongAnswers()
    at_work = [await answers.enter("a") for _ in range(LONG_ANSWERS_AT_WORK)]
    gone, second, third = (asyncio.create_task(answers.enter("a")) for _ in range(3))
    await asyncio.sleep(0)
    (await answers.enter("b"))()
    at_work.pop()()
    gone.cancel()
    at_work.append(await second)
    assert (gone.cancelled(), third.done()) == (True, False)
    for leave in at_work:
        leave()
    (await third)()
    assert (answers.held, answers.of_callers, answers._queues) == (0, {}, {})
