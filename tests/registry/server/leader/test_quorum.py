"""Which host runs which server, and whether the others keep a majority without it."""

import pytest
from msgspec.structs import replace

from tests.registry.core.failover import answer, begun, fleet
from volstore.registry.health.servers.status import ServerView
from volstore.registry.server.leader.quorum import RecentAttempts, machine_of, quorum_brake


def server(name, answers=True, voter=True, **meta):
    return ServerView(name, "", "", "", "", False, voter, "alive", machine_of(name, meta), answers)


@pytest.mark.parametrize(
    ("servers", "holds"),
    [
        ([server("s1", boot="boot of a"), server("s2"), server("s3")], False),
        ([server("s1", boot="boot of a"), server("s2"), server("s3", answers=False)], True),
        ([server("s1", boot="boot of a", answers=False), server("s2"), server("s3")], False),
        ([server("s1", boot="boot of a"), server("s2"), server("s3", voter=False)], True),
        ([server("s1", boot="boot of a"), server("s2", boot="boot of a"), server("s3")], True),
        ([server("s1", boot="a later boot", hostname="db-a")], True),
        ([server("db-a")], True),
        ([server("s1", boot="boot")], False),  # b and c have this boot too
        ([server("s1", boot="another", hostname="another")], False),
    ],
)
def test_a_host_stays_on_if_the_majority_needs_its_server(servers, holds):
    state = fleet().state
    state.attachments.put_host(replace(state.attachments.host("a"), boot_id="boot of a"))
    state.put_node(replace(state.node("a"), name="db-a"))
    assert bool(quorum_brake(state, "a", servers)) == holds


def test_the_server_of_a_host_that_was_just_switched_off_counts_as_away():
    machine, recent = begun(), RecentAttempts()
    assert recent.nodes(machine.state, 0) == recent.nodes(machine.state, 50) == ["a"]
    answer(machine)
    assert [recent.nodes(machine.state, now) for now in (60, 63, 64)] == [["a"], ["a"], []]
    for id in "ab":
        machine.state.put_node(replace(machine.node(id), name=f"db-{id}"))
    servers = [server("db-a"), server("db-b"), server("s3")]
    assert [bool(quorum_brake(machine.state, "b", servers, off)) for off in ([], ["a"])] == [False, True]
