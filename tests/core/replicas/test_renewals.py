"""What an operator's replacement or choice of a copy does to the disk, its volumes and the copy that leaves."""

import pytest

from tests.core.attachments.helpers import report
from tests.core.failover import backup, restore
from tests.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    create,
    held,
    host,
    hosts,
    pair,
    refusal,
    replicated,
    retired,
    sees,
    shown,
    wanted,
)
from volstore.core.attachments.commands import FenceNode
from volstore.core.backups.commands import ConfirmNodes, NoteRecovery
from volstore.core.claims.commands import ReleaseClaim
from volstore.core.failover.commands import PauseFailover
from volstore.core.lifecycle.commands import DeleteVolume
from volstore.core.nodes.commands import DeleteNode
from volstore.core.replicas.commands import RecallPair, ReplaceCopy, UseCopy
from volstore.protocol.replicas import (
    ALONE,
    DETACHED,
    DISK_FAILED,
    DISK_LOST,
    IN_STEP,
    LET_GO,
    PARTED,
    RESYNC,
    SPLIT_BRAIN,
    TAKE_OVER,
)


def pools(volume):
    return [pool for topology in volume.topologies for pool in topology.segments.values()]


def use(machine, node):
    return UseCopy(*DISK, node, pair(machine).epoch)


@pytest.mark.parametrize(("fault", "new", "pool"), [(DISK_FAILED, "c", "pool-c"), (DISK_LOST, "b", "pool-new")])
def test_the_bad_copy_of_a_volume_in_the_bin_is_replaced_and_erased_last(fault, new, pool):
    machine, command = replicated(), ReplaceCopy(*DISK, "b")
    machine.done(DeleteVolume(*KEY))
    assert "only while its host is switched off" in refusal(machine, command)
    machine.done(host("b", pool="pool-new"))
    ask(machine, "b", DETACHED)
    sees(machine, "b", fault=fault)
    assert "repeat this in a moment" in refusal(machine, command)
    ask(machine, "a", TAKE_OVER, PARTED)
    assert wanted(machine) == ""
    machine.done(command)
    assert [pools(row.volume) for row in machine.state.kept] == [["pool-a", pool]]
    for node, name in (("a", RESYNC), (new, IN_STEP), ("a", IN_STEP)):
        assert retired(machine) == {"b": False}
        ask(machine, node, name)
    assert retired(machine) == {"b": True}


def test_an_older_copy_is_not_replaced_while_it_is_the_only_one_that_works():
    machine = held()
    ask(machine, "a", ALONE, PARTED)
    sees(machine, "a", fault=DISK_FAILED)
    assert "no new copy could be filled" in refusal(machine, ReplaceCopy(*DISK, "b"))


def test_a_blank_pair_begins_anew():
    machine = hosts()
    create(machine, on="a,b")
    machine.done(ReplaceCopy(*DISK, "b"))
    assert (shown(machine), pair(machine).blank) == ("a:unproven c:unproven", True)
    assert retired(machine) == {"a": True, "b": True}


@pytest.mark.parametrize("loss", ["restore", "recovery"])
def test_a_replacement_outlasts_a_loss_and_erases_nothing_before_the_resume(loss):
    machine = held()
    data, survivor = backup(machine), machine.restored()
    ask(machine, "a", ALONE, PARTED)
    machine.done(ReplaceCopy(*DISK, "b"))
    if loss == "restore":
        restore(machine, data)
    else:
        stored, machine = pair(machine), survivor
        machine.done(DeleteNode("c"))
        since = machine.done(NoteRecovery()).index
        for node in "ac":
            machine.done(host(node))
            machine.done(RecallPair(*DISK, node, since, stored))
        machine.done(ConfirmNodes())
    for node, name in (("a", RESYNC), ("c", IN_STEP), ("a", IN_STEP)):
        ask(machine, node, name)
    assert (pools(machine.volume("v")), retired(machine)) == (["pool-a", "pool-c"], {"b": False})
    machine.done(PauseFailover(False))
    assert retired(machine) == {"b": True}


@pytest.mark.parametrize(
    ("seen", "why"),
    [
        ({"disk": "Inconsistent"}, "only partly written"),
        ({"disk": "Diskless"}, "hasn't started"),
        ({"fault": DISK_FAILED}, "has failed"),
        ({"fault": DISK_LOST}, "is missing"),
        ({"disk": "UpToDate", "connected": True}, "nothing need be lost"),
    ],
)
def test_a_copy_is_chosen_only_if_it_is_whole_and_a_choice_is_needed(seen, why):
    machine = replicated()
    sees(machine, "b", **seen)
    assert why in refusal(machine, use(machine, "b"))


@pytest.mark.parametrize("owner", ["unmounts", "is removed"])
def test_a_choice_ends_a_split_brain_once_the_other_copy_cannot_write(owner):
    machine = held(standby=False)
    for node in "ab":
        sees(machine, node, disk="UpToDate", fault=SPLIT_BRAIN)
    assert "stop using the volume there" in refusal(machine, use(machine, "b"))
    machine.done(ReleaseClaim(*KEY, "a", 0))
    report(machine, "a")
    if owner == "unmounts":
        ask(machine, "a", LET_GO)
    else:
        assert "last good copy" in refusal(machine, DeleteNode("a"))
        sees(machine, "b", disk="UpToDate")
        machine.done(DeleteNode("a"))
    machine.done(use(machine, "b"))
    assert (shown(machine), wanted(machine)) == ("b:current a:behind", "b")
    ask(machine, "b", TAKE_OVER, RESYNC)
    assert not any(retired(machine).values())


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_chosen_copy_stays_blank_unless_a_silent_host_may_have_used_the_disk(is_silent):
    machine = hosts("ab")
    create(machine)
    sees(machine, "b", disk="Consistent")
    if is_silent:
        machine.done(RecallPair(*DISK, "b", machine.done(NoteRecovery()).index, pair(machine)))
    machine.done(FenceNode("a", True, force=True))
    machine.done(use(machine, "b"))
    assert pair(machine).blank != is_silent
