"""Replicated volumes at the levels 11 and 12, and after the upgrade from there."""

from msgspec.structs import replace

from tests.registry.core.replicas.checking import found, runs_after
from tests.registry.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    held,
    host,
    is_woken,
    name,
    pair,
    refusal,
    replicated,
    request,
    retired,
    returned,
    sees,
    served,
    shown,
    states,
    wanted,
    yields,
)
from volstore.protocol.replicas import ALONE, DETACHED, DISK_FAILED, LET_GO, PARTED, TAKE_OVER, WENT_BACK
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.checks import CompareCopies
from volstore.registry.core.replicas.commands import RecallPair, ReplaceCopy
from volstore.registry.core.replicas.demand import orders_for
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.store.levels import LEVEL, THIN_COPIES


def test_servers_and_hosts_of_the_last_release_are_asked_for_nothing_new():
    old = held(level=11)
    assert "is no request about a copy" in refusal(old, request(old, "b", WENT_BACK))
    found(mixed := held(), "a")
    assert "upgrade that node" in refusal(mixed, CompareCopies(*DISK))
    assert not runs_after(mixed, 31)


def test_a_released_level_hands_nothing_over():
    machine = served(11)
    ask(machine, "a", DETACHED)
    assert states(machine)[0] == "holding"


def test_copies_follow_the_address_of_their_host_after_an_upgrade_and_after_a_recovery():
    machine = held(level=11)
    before = pair(machine)
    machine.done(host("b", address="10.9.0.2"))
    assert pair(machine) == before
    machine.done(AdoptLevel(LEVEL))
    assert (pair(machine).copies[1].address, is_woken(machine, "a"), is_woken(machine, "b")) == ("10.9.0.2", True, True)
    machine.done(NoteRecovery())
    for node in "ab":
        machine.done(RecallPair(*DISK, node, machine.state.unbroken_since, before))
    assert [copy.address for copy in pair(machine).copies] == ["address-of-a", "10.9.0.2"]
    assert (shown(machine), retired(machine)) == ("a:current* b:current", {})


def test_level_11_replaces_only_a_copy_that_is_behind():
    machine, command = held(level=11), ReplaceCopy(*DISK, "b", "c")
    for asked in (ALONE, PARTED):
        assert "may have writes" in refusal(machine, command)
        ask(machine, "a", asked)
    assert "may have writes" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))
    assert "different nodes" in refusal(machine, ReplaceCopy(*DISK, "b", "a"))
    old = request(machine, "b", LET_GO)
    machine.done(command)
    assert shown(machine) == "a:current* c:behind"
    machine.done(ReplaceCopy(*DISK, "c", "b"))
    assert "was replaced" in refusal(machine, replace(old, epoch=pair(machine).epoch))


def test_servers_of_level_12_order_neither_half():
    machine = returned(level=12)
    assert (yields(machine), wanted(machine)) == (False, "a")


def test_checksums_begin_when_servers_and_both_hosts_know_them_and_each_change_wakes_the_other_host():
    machine = replicated(level=11)
    without_plugin = replace(host("b"), node=replace(host("b").node, attributes={}))
    assert orders_for(machine.state, machine.state.replicas.get(DISK), "a").checksums is False
    steps = (AdoptLevel(THIN_COPIES), True), (without_plugin, None), (host("b", is_old=True), False), (host("b"), True)
    for command, expected in steps:
        machine.done(command)
        assert orders_for(machine.state, machine.state.replicas.get(DISK), "a").checksums is expected
        assert machine.state.attachments.host("a").work_index == machine.state.index


def test_level_11_goes_by_the_alphabet_and_the_upgrade_wakes_the_standby():
    machine = held(level=11)
    name(machine, "alpha", "v")
    machine.done(SetNodeStatus("a", "down"))
    assert "b" not in wanted(machine)
    machine.done(AdoptLevel(LEVEL))
    assert "b" in wanted(machine)
    assert machine.state.attachments.host("b").work_index == machine.state.index


def test_level_11_replaces_a_copy_in_the_bin_only_after_the_other_copy_has_gone_on_alone():
    machine, command = replicated(level=11), ReplaceCopy(*DISK, "b")
    machine.done(DeleteVolume(*KEY))
    assert "only while its host is switched off" in refusal(machine, command)
    ask(machine, "b", DETACHED)
    sees(machine, "b", fault=DISK_FAILED)
    assert "repeat this in a moment" in refusal(machine, command)
    ask(machine, "a", TAKE_OVER, PARTED)
    machine.done(command)
