"""What an operator's replacement or choice of a copy does to the disk, its volumes and the copy that leaves."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import backup, restore
from tests.registry.core.replicas.cluster import (
    DISK,
    GIB,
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
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.kept.commands import ForgetKept
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.replicas import access, doubt, epochs, replacing
from volstore.registry.core.replicas.commands import RecallPair, ReplaceCopy, UseCopy
from volstore.registry.core.replicas.reports import ReportPool
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.health.replicas import problems


def pools(volume):
    return [pool for topology in volume.topologies for pool in topology.segments.values()]


def use(machine, node):
    return UseCopy(*DISK, node, pair(machine).epoch)


@pytest.mark.parametrize(("fault", "new", "pool"), [(DISK_FAILED, "c", "pool-c"), (DISK_LOST, "b", "pool-new")])
def test_the_bad_copy_of_a_volume_in_the_bin_is_replaced_and_erased_last(fault, new, pool):
    machine, command = replicated(), ReplaceCopy(*DISK, "b")
    machine.done(DeleteVolume(*KEY))
    machine.done(host("b", pool="pool-new"))
    ask(machine, "b", DETACHED)
    sees(machine, "b", fault=fault)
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
    machine.done(ResumeAfterRestore())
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


def parted():
    machine = held(standby=False)
    ask(machine, "a", ALONE, PARTED)
    for node in "ab":
        sees(machine, node, disk="UpToDate")
    return machine


@pytest.mark.parametrize("witness", "ab")
def test_a_replacement_does_not_discard_one_half_of_a_split_brain(witness):
    machine = parted()
    sees(machine, witness, disk="UpToDate", fault=SPLIT_BRAIN)
    assert "volume copy use" in refusal(machine, ReplaceCopy(*DISK, "b"))


@pytest.mark.parametrize(
    ("new", "free", "erases"), [("b", GIB // 2, True), ("b", 2 * GIB, False), ("c", GIB // 2, False)]
)
def test_an_old_copy_makes_room_for_a_new_one_in_its_pool_once_the_resync_begins(new, free, erases):
    machine = parted()
    machine.done(ReportPool("p", "b", 4 * GIB, free))
    machine.done(use(machine, "a") if new == "b" else ReplaceCopy(*DISK, "b", new))
    assert retired(machine) == {"b": False}
    ask(machine, "a", RESYNC)
    assert retired(machine) == {"b": erases}
    sees(machine, "a", fault=DISK_FAILED)
    assert retired(machine) == {"b": False}


def test_two_renewals_in_one_pool_do_not_count_on_the_same_free_room():
    machine = parted()
    machine.done(ReportPool("p", "b", 4 * GIB, 3 * GIB // 2))
    machine.done(use(machine, "a"))
    ask(machine, "a", RESYNC)
    assert retired(machine) == {"b": False}
    machine.done(ReplaceCopy(*create(machine, "w", "a,b").key, "b", "b"))
    assert [old.erase for old in machine.state.replicas.retired if old.disk == DISK] == [True]


def test_an_old_copy_leaves_a_pool_that_is_too_full_to_start_the_new_one():
    machine = parted()
    machine.done(ReportPool("p", "b", 4 * GIB, 0))
    machine.done(use(machine, "a"))
    sees(machine, "b", fault=DISK_FAILED)
    assert retired(machine) == {"b": True}


def test_an_ousted_copy_that_is_chosen_does_not_keep_its_new_peer_from_connecting():
    machine = held()
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER, PARTED)
    machine.done(SetNodeStatus("a", "ready"))
    machine.done(RecallPair(*DISK, "a", machine.done(NoteRecovery()).index, pair(machine)))
    sees(machine, "a", disk="UpToDate")
    machine.done(FenceNode("b", True, force=True))
    machine.done(use(machine, "a"))
    ask(machine, "a", TAKE_OVER)
    assert pair(machine).ousted == ""


def chosen_before_it_has_started():
    """The servers were recovered, a is off, and b has booted with the older copy."""
    machine = parted()
    machine.done(RecallPair(*DISK, "b", machine.done(NoteRecovery()).index, pair(machine)))
    sees(machine, "b")
    assert "volstore node fence a" in refusal(machine, use(machine, "b"))
    machine.done(FenceNode("a", True, force=True))
    [(_, text, *_)] = problems.of_all(machine.state, 0)
    assert "volume copy use -- v b" in text
    machine.done(use(machine, "b"))
    ask(machine, "b", DETACHED)
    sees(machine, "b")
    assert (shown(machine), retired(machine)) == ("b:unproven a:unproven", {})
    return machine.restored()


def test_after_a_recovery_an_older_copy_is_chosen_as_soon_as_it_turns_out_to_be_whole():
    machine = chosen_before_it_has_started()
    sees(machine, "b", disk="Consistent")
    assert (shown(machine), wanted(machine), retired(machine)) == ("b:current a:behind", "b", {"a": False})
    ask(machine, "b", TAKE_OVER)


@pytest.mark.parametrize(("disk", "is_back"), [("Inconsistent", False), ("Consistent", True)])
def test_a_choice_lapses_if_its_copy_is_not_whole_or_the_other_host_is_back(disk, is_back):
    machine = chosen_before_it_has_started()
    if is_back:
        report(machine, "a")
        machine.done(FenceNode("a", False))
    sees(machine, "b", disk=disk)
    assert (pair(machine).chosen, retired(machine)) == ("", {})
    ask(machine, "a", LET_GO, DETACHED, RESYNC)
    assert shown(machine) == "b:unproven a:current"


@pytest.mark.parametrize("how", ["choice", "replacement"])
def test_the_host_of_a_copy_that_leaves_loses_its_claim(how):
    machine = held(standby=False)
    ask(machine, "a", LET_GO)
    ask(machine, "b", PARTED)
    sees(machine, "b", disk="UpToDate")
    machine.done(use(machine, "b") if how == "choice" else ReplaceCopy(*DISK, "a", "c"))
    assert (machine.volume("v").write_claims, pair(machine).blank, retired(machine)) == ({}, False, {"a": False})


@pytest.mark.parametrize(("free", "disk"), [(GIB, "UpToDate"), (0, "Consistent"), (0, "Diskless")])
def test_an_old_copy_stays_if_there_is_room_or_the_source_is_not_up_to_date(free, disk):
    machine = parted()
    machine.done(ReportPool("p", "b", 4 * GIB, free))
    machine.done(use(machine, "a"))
    sees(machine, "a", disk=disk)
    ask(machine, "a", RESYNC)
    assert retired(machine) == {"b": False}


def test_an_old_copy_that_was_due_to_be_erased_stays_after_a_recovery():
    machine = hosts()
    create(machine, on="a,b")
    machine.done(ReplaceCopy(*DISK, "b"))
    for command in (NoteRecovery(), ConfirmNodes(), ResumeAfterRestore()):
        machine.done(command)
        assert retired(machine) == {"a": False, "b": False}, "the disk may not be blank any more"


def test_a_retired_copy_that_a_recall_brings_back_is_not_erased():
    machine = parted()
    before = pair(machine)
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    stored = replace(before, epoch=pair(machine).epoch + 1)
    machine.done(RecallPair(*DISK, "a", machine.done(NoteRecovery()).index, stored))
    assert retired(machine) == {"c": False}


def test_a_choice_waits_during_a_further_recovery():
    machine = chosen_before_it_has_started()
    before = pair(machine)
    machine.done(NoteRecovery())
    sees(machine, "b", disk="Consistent")
    assert pair(machine) == before


def test_a_forgotten_disk_keeps_its_row_until_its_last_host_is_removed():
    machine = replicated()
    for command in (DeleteVolume(*KEY), ForgetKept(*KEY), DeleteNode("a"), DeleteNode("b")):
        assert machine.state.replicas.get(DISK) is not None
        machine.done(command)
    assert machine.state.replicas.get(DISK) is None


def test_the_removal_of_both_hosts_does_not_erase_a_replaced_copy():
    machine = replicated()
    ask(machine, "a", PARTED)
    for command in (ReplaceCopy(*DISK, "b", "c"), DeleteVolume(*KEY), ForgetKept(*KEY), *map(DeleteNode, "ac")):
        machine.done(command)
    assert retired(machine) == {"b": False}


def test_a_choice_waits_while_its_copy_has_not_started():
    machine = chosen_before_it_has_started()
    sees(machine, "b", fault=DISK_FAILED)
    assert (shown(machine), retired(machine)) == ("b:unproven a:unproven", {})


def test_a_choice_renews_the_other_copy_only_once():
    machine = chosen_before_it_has_started()
    sees(machine, "b", disk="Consistent")
    before = pair(machine)
    sees(machine, "b", disk="UpToDate")
    assert pair(machine) == before


def test_an_old_copy_makes_no_room_while_the_source_is_away():
    machine = parted()
    machine.done(ReportPool("p", "b", 4 * GIB, 0))
    machine.done(use(machine, "a"))
    ask(machine, "a", RESYNC)
    machine.done(SetNodeStatus("a", "down"))
    assert retired(machine) == {"b": False}


def test_a_host_whose_copy_was_replaced_in_the_lost_log_loses_its_claim():
    machine = held(standby=False)
    survivor = machine.restored()
    machine.done(FenceNode("a", True, force=True))
    ask(machine, "b", TAKE_OVER, PARTED, LET_GO)
    machine.done(ReplaceCopy(*DISK, "a", "c"))
    since = survivor.done(NoteRecovery()).index
    for node in "bc":
        survivor.done(RecallPair(*DISK, node, since, pair(machine)))
    assert not survivor.volume("v").write_claims


def test_a_blank_copy_lets_its_node_go_unless_the_lost_log_may_have_filled_it():
    machine = hosts()
    create(machine, on="a,b")
    assert access.removal_refusal(machine.state, "a") is None
    machine.done(NoteRecovery())
    assert "last good copy" in access.removal_refusal(machine.state, "a").text


def test_a_volume_keeps_its_row_when_both_hosts_are_removed():
    machine = replicated()
    for node in "ab":
        sees(machine, node, fault=DISK_LOST)
        machine.done(DeleteNode(node))
    assert machine.state.replicas.get(DISK) is not None


def test_the_backup_of_another_cluster_does_not_take_a_known_pair_back():
    machine = held()
    older = machine.restored().state
    ask(machine, "a", ALONE, PARTED)
    doubt.inherit(machine.state, older, ())
    assert shown(machine) == "a:current* b:behind"


def test_a_late_report_of_a_size_does_not_shrink_the_disk():
    machine = held()
    epochs.grow(machine.state, *DISK, GIB // 2)
    assert machine.state.replicas.get(DISK).size == machine.volume("v").capacity == GIB


def test_a_pair_from_another_cluster_is_neither_trusted_nor_recalled():
    theirs, ours = held(), hosts()
    theirs.done(RecallPair(*DISK, "a", theirs.done(NoteRecovery()).index, pair(theirs)))
    doubt.inherit(ours.state, theirs.state, ())
    row = ours.state.replicas.get(DISK)
    assert (row.trusted_at, row.recalled_at, row.recalled_by) == (0, 0, ())


def test_a_fence_alone_discards_no_copy():
    machine = held()
    ask(machine, "a", ALONE)
    machine.done(FenceNode("a", True, force=True))
    before = pair(machine)
    sees(machine, "b", disk="Consistent")
    assert pair(machine) == before


def test_a_copy_that_is_behind_gets_no_claim_even_if_nobody_has_the_volume():
    machine = replicated()
    ask(machine, "a", PARTED)
    assert "is behind" in refusal(machine, ClaimVolume(*KEY, "b", WRITE))


@pytest.mark.parametrize("role", ["owner", "ousted", "chosen"])
def test_a_renewed_pair_keeps_the_roles_of_the_copy_that_stays_and_no_others(role):
    state = replicated().state
    row = state.replicas.get(DISK)
    kept, old = row.pair.copies
    for before, after in ((kept.id, kept.id), (old.id, "")):
        row = replace(row, pair=replace(row.pair, **{role: before}))
        assert getattr(replacing.renewed(state, row, kept, replacing.present_place(state, row, old)), role) == after


def test_the_end_of_a_doubt_leaves_no_recall_in_the_row():
    machine = held()
    since = machine.done(NoteRecovery()).index
    for node in "ab":
        machine.done(RecallPair(*DISK, node, since, pair(machine)))
    row = machine.state.replicas.get(DISK)
    assert (row.trusted_at, row.recalled_at, row.recalled_by) == (machine.state.index, 0, ())
