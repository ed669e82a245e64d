"""The addresses of a service on the host of model.py, above all if only one of two is in trouble."""

from types import SimpleNamespace

import pytest

from tests.hosts.run.model import ADDRESS
from volstore.linux import addresses

BOTH = [addresses.parse("192.0.2.50/24@eth0"), addresses.parse("198.51.100.50/24@eth1")]


@pytest.fixture
def network(host, monkeypatch):
    """The addresses in `stuck` can't be added or removed. While `unplugged` is None, the links can't be read."""
    it = SimpleNamespace(present=set(), stuck=set(), unplugged=set())

    async def add(address, run):
        if address in it.stuck:
            raise OSError("ip fails")
        is_new = address not in it.present
        it.present.add(address)
        return is_new

    async def remove(address, run):
        if address in it.stuck & it.present:
            raise OSError("ip fails")
        it.present.discard(address)

    async def without_link(some, run):
        if it.unplugged is None:
            raise OSError("ip fails")
        return "" if it.unplugged.isdisjoint(some) else "no link"

    for name, fake in {"add": add, "remove": remove, "remove_for_good": remove, "without_link": without_link}.items():
        monkeypatch.setattr(addresses, name, fake)
    return it


@pytest.mark.parametrize("stuck", BOTH, ids=str)
def test_the_command_does_not_start_with_only_one_of_its_addresses(host, network, stuck):
    network.stuck = {stuck}
    host.start(addresses=BOTH)
    assert (host.starts, network.present, host.has_released) == (0, set(), True)


@pytest.mark.parametrize("stuck", BOTH, ids=str)
def test_the_volume_stays_until_the_last_address_is_removed(host, network, stuck):
    host.start(addresses=BOTH)
    assert network.present == set(BOTH)
    network.stuck = {stuck}
    host.agent.take()
    host.wait(2)
    assert not host.has_released
    network.stuck = set()
    host.wait(1)
    assert (network.present, host.has_released) == (set(), True)


@pytest.mark.parametrize("stuck", BOTH, ids=str)
def test_a_fence_removes_one_address_although_the_other_is_stuck(host, network, stuck):
    host.start(addresses=BOTH)
    network.stuck = {stuck}
    host.agent.take("revoked")
    assert network.present == {stuck}
    network.stuck = set()


@pytest.mark.parametrize("unplugged", BOTH, ids=str)
def test_one_missing_link_is_an_obstacle_until_that_link_is_seen_again(host, network, unplugged):
    network.unplugged = {unplugged}
    host.start(told={"Kind": "queued"}, addresses=BOTH)
    assert host.agent.standing["Obstacle"] == "no link"
    for links, obstacle in ((None, "no link"), (set(), ""), (None, ""), ({unplugged}, "no link")):
        network.unplugged = links
        host.network.change()
        host.wait(2)
        assert host.agent.standing["Obstacle"] == obstacle


def test_flickers_of_a_link_do_not_add_up_and_each_is_followed_by_announcements(host):
    host.start(**ADDRESS)
    host.wait(2)
    for _ in range(2):
        host.network.change(has_link=False, announcements=0)
        host.wait(0.5)
        assert (host.agent.standing["Obstacle"], host.network.announcements) == ("", 0)
        host.network.change(has_link=True)
        host.wait(2)
        assert host.network.announcements == 5
