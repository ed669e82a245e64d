"""Copies that work are replaced, lose their node, or get a new address."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    held,
    host,
    in_plain_text,
    is_woken,
    pair,
    refusal,
    replicated,
    retired,
    sees,
    shown,
    wanted,
)
from volstore.protocol.replicas import ALONE, DETACHED, DISK_FAILED, LET_GO, PARTED, TAKE_OVER
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.replicas.commands import ReplaceCopy
from volstore.registry.core.replicas.demand import orders_for
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.health.wording import for_people


def apart(machine):
    row = machine.state.replicas.get(DISK)
    return "".join(copy.node_id for copy in row.pair.copies if orders_for(machine.state, row, copy.node_id).apart)


@pytest.mark.parametrize("new", "bc")
@pytest.mark.parametrize(("make", "going_on"), [(held, ALONE), (replicated, TAKE_OVER)])
def test_a_working_copy_is_replaced_only_when_it_is_behind(make, going_on, new):
    machine = make()
    machine.done(ReplaceCopy(*DISK, "b", new))
    assert is_woken(machine, "a")
    machine = machine.restored()
    for name in (going_on, PARTED):
        assert (apart(machine), wanted(machine), retired(machine)) == ("a", "a", {})
        ask(machine, "a", name)
    assert (shown(machine), apart(machine), retired(machine)) == (f"a:current* {new}:behind", "", {"b": False})
    assert not machine.state.replicas.leaving


@pytest.mark.parametrize(
    "happen",
    [
        lambda machine: machine.done(SetNodeStatus("a", "down")),
        lambda machine: machine.done(ClaimVolume(*KEY, "b", WRITE)),
        lambda machine: machine.done(NoteRecovery()),
        lambda machine: ask(machine, "a", DETACHED),
        lambda machine: sees(machine, "a", fault=DISK_FAILED),
        lambda machine: (machine.done(SetNodeStatus("c", "down")), ask(machine, "a", TAKE_OVER, PARTED)),
    ],
)
def test_a_replacement_lapses_when_the_old_copy_is_needed_or_the_new_host_is_gone(happen):
    machine = replicated()
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    happen(machine)
    assert (apart(machine), retired(machine), list(machine.state.replicas.leaving)) == ("", {}, [])
    assert is_woken(machine, "a")


def test_an_unproven_copy_may_still_get_writes_and_is_not_replaced_at_once():
    machine = held()
    ask(machine, "a", ALONE)
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    assert (shown(machine), apart(machine), retired(machine)) == ("a:current* b:unproven", "a", {})
    ask(machine, "a", PARTED)
    assert shown(machine) == "a:current* c:behind"


def test_a_refused_replacement_parts_nothing():
    machine = held()
    stored = refusal(machine, ReplaceCopy(*DISK, "a", "c"))
    assert "`volstore volume move -- v b`" in stored
    assert "`volstore service move -- v b`" in for_people(machine.state, stored)
    assert "has no replicated storage" in refusal(machine, ReplaceCopy(*DISK, "b", "x"))
    machine.done(host("a", is_old=True))
    assert "upgrade that node" in refusal(machine, ReplaceCopy(*DISK, "b", "c"))
    assert apart(machine) == ""


def test_only_one_copy_leaves_at_a_time():
    machine = replicated()
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    assert "is being replaced" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))


def test_a_removed_node_gets_no_writes_until_it_registers_again():
    machine = held(standby=False)
    ask(machine, "a", ALONE, PARTED)
    machine.done(DeleteNode("b"))
    assert (apart(machine), is_woken(machine, "a")) == ("a", True)
    machine.done(host("b"))
    assert (apart(machine), is_woken(machine, "a")) == ("", True)


def test_a_copy_that_may_lack_writes_still_meets_a_removed_node():
    machine = replicated()
    machine.done(DeleteNode("b"))
    ask(machine, "a", DETACHED)
    assert apart(machine) == ""


def test_a_copy_does_not_leave_before_its_host_has_let_go():
    machine = held(standby=False)
    machine.done(ReleaseClaim(*KEY, "a", 0))
    report(machine, "a")
    assert "hasn't let go" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))
    machine.done(SetNodeStatus("a", "down"))
    assert "has gone on alone" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))


def test_the_copy_of_a_silent_host_leaves_only_if_that_host_has_no_claim():
    machine = replicated()
    machine.done(ClaimVolume(*KEY, "a", WRITE))
    machine.done(SetNodeStatus("a", "down"))
    assert "volstore node fence a" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))
    machine.done(FenceNode("a", True))
    machine.done(ReplaceCopy(*DISK, "a", "c"))
    assert apart(machine) == "b"


def test_the_first_copy_follows_its_address_too():
    machine = in_plain_text()
    machine.done(host("a", address="10.9.0.1"))
    assert [copy.address for copy in pair(machine).copies] == ["10.9.0.1", "address-of-b"]
    assert is_woken(machine, "b")


def test_a_copy_is_wanted_only_while_somebody_needs_it():
    machine = held(standby=False)
    machine.done(ReleaseClaim(*KEY, "a", 0))
    assert wanted(machine) == ""
    report(machine, "a")
    ask(machine, "a", LET_GO)
    ask(machine, "b", DETACHED)
    sees(machine, "b", disk="Diskless")
    assert wanted(machine) == ""


@pytest.mark.parametrize(("gone", "left"), ["ab", "ba"])
@pytest.mark.parametrize("is_fenced", [False, True])
def test_a_host_hears_once_that_it_shall_go_on_alone(gone, left, is_fenced):
    machine = replicated()
    machine.done(FenceNode(gone, True, force=True) if is_fenced else SetNodeStatus(gone, "down"))
    assert (wanted(machine), is_woken(machine, left)) == (left, True)
    report(machine, "c")
    assert not is_woken(machine, left)
