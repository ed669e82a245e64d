"""New copies meet only inside a proven tunnel, and older copies move into it one at a time."""

import pytest

from tests.registry.core.failover import backup
from tests.registry.core.machine import Machine
from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import (
    DISK,
    ask,
    create,
    creation,
    held,
    host,
    hosts,
    in_plain_text,
    is_woken,
    pair,
    refusal,
    replicated,
    sees,
    tunnel_of,
)
from volstore.protocol import tunnel
from volstore.protocol.replicas import ALONE, IN_STEP, PARTED, RESYNC
from volstore.protocol.service_events import UNWRITABLE_ATTRIBUTE
from volstore.protocol.tunnel import BLOCKED, FAULT, copy_address
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.replicas.commands import AskAboutCopy, RecallPair, ReplaceCopy, UseCopy
from volstore.registry.core.replicas.tunnel import peers_of
from volstore.registry.core.replicas.tunnel_moves import MoveIntoTunnel
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.health.replicas import problems, tunnel_problems
from volstore.registry.health.replicas.tunnel_problems import BREAK_SECONDS
from volstore.registry.server.leader.tunnel_moves import APART_SECONDS, next_move

INSIDE = {copy_address("a"), copy_address("b")}
OBSTACLES = {
    "old release": ({}, "needs volstore 0.8", "b has no tunnel. Upgrade"),
    "fault": (tunnel_of("b", "") | {FAULT: "wg is missing"}, "doctor there says why", "on b, wg is missing"),
    "firewall": (tunnel_of("b", proof=BLOCKED), "is blocked", "On a, let the firewall accept UDP port 7800"),
    "not tried": (tunnel_of("b", ""), "isn't proven yet", ""),
}


def addresses(machine):
    return {copy.address for copy in pair(machine).copies}


def after(machine, seconds):
    return machine.state.stamp + seconds * 10**9


def health(machine, seconds=0):
    found = (check.of_all(machine.state, after(machine, seconds)) for check in (problems, tunnel_problems))
    return {problem.kind: problem.text for problems in found for problem in problems}


def move(machine, seconds=0):
    """Return the disk that the leader moves, or None."""
    if (command := next_move(machine.state, after(machine, seconds))) is not None:
        machine.done(command)
    return command and command.external_id


def peers(machine, node="a"):
    found = peers_of(machine.state, node)
    return "".join(peer.node_id for peer in found.peers), found.is_complete


def test_new_copies_stay_inside_when_a_host_gets_another_address_or_loses_its_tunnel():
    machine = replicated()
    for report in (host("a", address="10.9.0.1"), host("b", tunnel={})):
        machine.done(report)
        assert addresses(machine) == INSIDE


@pytest.mark.parametrize(("attributes", "refused", "cure"), OBSTACLES.values(), ids=OBSTACLES)
def test_without_a_proof_in_both_directions_nothing_is_made_or_moved(attributes, refused, cure):
    machine = troubles.connected(in_plain_text())
    machine.done(host("b", tunnel=attributes))
    assert refused in refusal(machine, creation("w", "a,b"))
    assert refused in refusal(machine, ReplaceCopy(*DISK, "b", "b"))
    assert "can't move" in refusal(machine, MoveIntoTunnel(*DISK, pair(machine).epoch))
    assert (move(machine), addresses(machine)) == (None, {"address-of-a", "address-of-b"})
    assert cure in health(machine)[tunnel_problems.UNENCRYPTED if cure else tunnel_problems.AWAIT_TUNNEL]
    assert {copy.node_id for copy in create(machine, "w").pair.copies} == {"a", "c"}


@pytest.mark.parametrize(("attributes", "refused", "cure"), OBSTACLES.values(), ids=OBSTACLES)
def test_health_names_a_tunnel_that_has_stopped_working_while_its_copies_are_still_connected(attributes, refused, cure):
    machine = troubles.healthy()
    assert health(machine) == {}
    machine.done(host("b", tunnel=attributes))
    assert [cure in text for text in health(machine).values()] == [True] * bool(cure)
    machine.done(SetNodeStatus("b", "down"))
    assert tunnel_problems.TUNNEL_DOWN not in health(machine)


def test_below_level_15_volumes_are_made_outside_the_tunnel():
    machine = troubles.connected(held(level=14))
    assert (addresses(machine), peers_of(machine.state, "a")) == ({"address-of-a", "address-of-b"}, None)
    machine.done(AdoptLevel(LEVEL))
    assert (is_woken(machine, "c"), peers(machine)) == (True, ("bc", True))


def two_volumes_in_plain_text():
    machine = held(level=14)
    row = create(machine, "w", "a,b")
    for node in "ab":
        epoch = machine.state.replicas.get(row.key).pair.epoch
        machine.done(AskAboutCopy(*row.key, node, row.pair.sides(node)[0].id, epoch, IN_STEP))
    machine.done(AdoptLevel(LEVEL))
    return troubles.connected(machine)


def test_volumes_move_one_at_a_time_and_a_short_break_is_no_problem():
    machine = two_volumes_in_plain_text()
    assert list(health(machine)) == [tunnel_problems.AWAIT_TUNNEL]
    assert (move(machine), addresses(machine), is_woken(machine, "b")) == ("ext-v", INSIDE, True)
    assert move(machine, APART_SECONDS - 1) is None
    ask(machine, "a", ALONE, PARTED, RESYNC)
    assert (move(machine, APART_SECONDS), list(health(machine))) == (None, [tunnel_problems.AWAIT_TUNNEL])
    assert move(machine, BREAK_SECONDS) is None
    assert health(machine, BREAK_SECONDS).keys() == {problems.ONE_COPY, tunnel_problems.UNENCRYPTED}
    for node in "ba":
        ask(machine, node, IN_STEP)
    assert (move(machine, APART_SECONDS), move(machine, 1000), health(machine)) == ("ext-w", None, {})


def test_a_host_that_dies_during_the_break_is_a_problem_at_once():
    machine = troubles.connected(in_plain_text())
    move(machine)
    machine.done(SetNodeStatus("b", "down"))
    assert list(health(machine)) == [problems.ONE_COPY]


def test_a_resync_is_not_interrupted_and_copies_that_are_apart_move_at_once():
    machine = troubles.connected(in_plain_text())
    ask(machine, "a", ALONE, PARTED, RESYNC)
    assert move(machine, 1000) is None
    assert "as soon as both of its copies are current" in health(machine)[tunnel_problems.UNENCRYPTED]
    sees(machine, "a", disk="UpToDate")
    assert move(machine) == "ext-v"
    assert problems.ONE_COPY in health(machine)


def test_no_link_is_broken_while_a_node_agent_is_away_or_after_the_pair_has_changed():
    machine = troubles.connected(in_plain_text())
    command = next_move(machine.state, 0)
    machine.done(SetNodeStatus("a", "down"))
    assert (move(machine), "can't move" in refusal(machine, command)) == (None, True)
    machine.done(SetNodeStatus("a", "ready"))
    ask(machine, "a", ALONE)
    assert "can't move" in refusal(machine, command)


@pytest.mark.parametrize("node", "ab")
def test_no_link_is_broken_while_a_host_could_not_store_the_new_pair(node):
    machine = troubles.connected(in_plain_text())
    machine.done(host(node, tunnel=tunnel_of(node) | {UNWRITABLE_ATTRIBUTE: "its disk is read-only"}))
    assert move(machine) is None
    assert f"the own disk of {node} takes no writes" in health(machine)[tunnel_problems.UNENCRYPTED]
    machine.done(host(node))
    assert move(machine) == "ext-v"


@pytest.mark.parametrize("start", [held, in_plain_text])
def test_a_new_copy_takes_the_whole_pair_into_the_tunnel(start):
    machine = start()
    ask(machine, "a", ALONE, PARTED)
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    assert addresses(machine) == {copy_address("a"), copy_address("c")}


def test_the_choice_of_a_copy_stays_inside():
    machine = held()
    sees(machine, "a", disk="UpToDate")
    machine.done(UseCopy(*DISK, "a", pair(machine).epoch))
    assert addresses(machine) == INSIDE


def test_a_recovery_that_has_lost_the_move_neither_returns_to_plain_text_nor_drops_a_peer():
    machine = troubles.connected(in_plain_text())
    data = backup(machine)
    move(machine)
    stored, recovered = pair(machine), Machine()
    recovered.fsm.restore([data])
    recovered.done(NoteRecovery())
    assert (move(recovered), peers(recovered)) == (None, ("bc", False))
    for node in "ab":
        recovered.done(RecallPair(*DISK, node, recovered.state.unbroken_since, stored))
    assert addresses(recovered) == INSIDE


def test_hosts_hear_of_each_other_and_a_removed_host_is_dropped():
    machine = hosts()
    machine.done(host("c", address="10.9.0.3"))
    assert (is_woken(machine, "a"), peers_of(machine.state, "a").peers[1].endpoint) == (True, "10.9.0.3")
    machine.done(host("c", address="10.9.0.3", sector=512))
    assert not is_woken(machine, "a")
    machine.done(SetNodeStatus("c", "down"))
    assert (is_woken(machine, "a"), [peer.is_up for peer in peers_of(machine.state, "a").peers]) == (
        True,
        [True, False],
    )
    machine.done(DeleteNode("c"))
    assert (is_woken(machine, "a"), peers(machine)) == (True, ("b", True))


def test_a_partner_of_the_last_release_keeps_no_removed_key_alive_unless_a_move_may_be_forgotten():
    machine = in_plain_text()
    for command in (host("b", tunnel={}), DeleteNode("c")):
        machine.done(command)
    assert peers(machine) == ("", True)
    for command in (NoteRecovery(), ConfirmNodes()):
        machine.done(command)
    assert peers(machine) == ("", False)


@pytest.mark.parametrize("bad", [{tunnel.KEY: "remove"}, {tunnel.ENDPOINT: "name.example"}, {tunnel.ENDPOINT: "::1%x"}])
def test_a_malformed_key_or_endpoint_reaches_no_other_host(bad):
    machine = replicated()
    machine.done(host("b", tunnel=tunnel_of("b") | bad))
    assert (peers(machine), peers(machine, "c")) == (("c", False), ("a", True))
