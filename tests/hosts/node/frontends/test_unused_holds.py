"""When the holds of containers end without an Unmount. The tests say what each search for users finds, and when."""

import asyncio
import os
from unittest import mock

import pytest

from volstore.hosts.node.holds import hold_users
from volstore.hosts.node.holds.hold_paths import HoldPaths
from volstore.hosts.node.holds.hold_store import CONTAINER, Hold, HoldKey
from volstore.hosts.node.holds.hold_table import HoldTable
from volstore.hosts.node.holds.holds import Holds
from volstore.hosts.node.holds.unused_holds import STARTING_SECONDS, UNUSED_SECONDS


def hold(id, **fields):
    place = {"target": "/t", "directory": "/t", "origin": ("0:1", "/")}
    return Hold(key=HoldKey(CONTAINER, id, "default", "db1"), boot_id="boot", allocation_id="a", **place, **fields)


def holds_of(*stored):
    """Returns them, and a function that tells them a search's result and returns the IDs that are left."""
    holds = Holds(
        mock.Mock(),
        mock.Mock(),
        mock.Mock(),
        HoldTable(),
        mock.Mock(load=lambda: stored),
        HoldPaths(None),
        "boot",
        mock.Mock(),
    )
    began = asyncio.get_running_loop().time()

    def search(seconds, *, users):
        for unused in holds._unused._left_over(holds.every(), {"/t": users}, began + seconds, is_closing=False):
            holds.ending.drop(unused)
        return [left.key.id for left in holds.every()]

    return holds, search


@pytest.mark.parametrize("stored", [[hold("left"), hold("real")], [hold("real", count=2)]], ids=["docker", "podman"])
async def test_a_hold_that_a_killed_engine_left_ends_with_the_last_user_also_if_a_search_still_counts_that(stored):
    holds, search = holds_of(*stored)
    search(0, users=1)
    holds.ending.end(stored[-1].key)
    assert search(80, users=1)
    assert search(81, users=0) == []


async def test_a_surplus_that_has_passed_does_not_shorten_a_later_wait():
    _, search = holds_of(hold("real"))
    search(0, users=0)
    for seconds in range(10, 20):
        search(seconds, users=1)
    assert search(100, users=0) == ["real"]
    assert search(101 + UNUSED_SECONDS, users=0) == []


async def test_a_podman_that_is_slow_to_start_its_container_keeps_the_hold():
    alive = hold_users.process(os.getpid())
    _, search = holds_of(hold("slow", owner=alive), hold("killed", owner=alive._replace(began=0)))
    search(0, users=0)
    assert search(UNUSED_SECONDS + 1, users=0) == ["slow"]
    assert search(STARTING_SECONDS + 1, users=0) == []
