"""Nobody gets a disk that a call may still delete, and no call deletes or shrinks a disk that somebody may have."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet, wanted
from tests.registry.core.lifecycle.helpers import DELETE, SNAPSHOT, refusal
from tests.registry.core.restores.helpers import tell
from volstore.hosts.node.reconcile.paths import Paths, VolumeKey
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import UnexpectedMount, VolumeState
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass
from volstore.registry.core.lifecycle.actions import expanding
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteVolume,
    ExpandVolume,
    RegisterAndExpand,
    ReportCall,
)
from volstore.registry.core.lifecycle.rows import CallResult
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Volume

KEY = "default", "v"
BARRED_AT_LEAST, BARRED_AT_MOST = 600, 900
"""How many seconds an unanswered call bars its disk."""


@pytest.fixture
def fleet():
    fleet = Fleet(shrinks=True)
    fleet.create()
    return fleet


def disk(fleet):
    return fleet.volume("v").external_id


def second_name(external_id):
    return RegisterVolumes((wanted("alias", external_id=external_id, capacity=10),))


def give_up(fleet, id, code="UNAVAILABLE", *, unanswered=True):
    fleet.done(CancelVolumeOperation(id))
    fleet.fail(id, code, unanswered=unanswered)
    assert fleet.operation(id).ended


def leave_staged(fleet):
    """The last claim has ended, but n1 hasn't unstaged the disk."""
    assert fleet.take().status == 200
    fleet.done(ReleaseClaim(*KEY, "a1", 3))
    fleet.done(ReportAttachments("n1", "boot", fleet.state.index, (VolumeState("p", disk(fleet), staged=True),)))
    assert not fleet.volume("v").in_use


# Deletes.


@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize(
    ("code", "unanswered"),
    [("UNAVAILABLE", True), ("DEADLINE_EXCEEDED", False), ("CANCELLED", False), ("ABORTED", False)],
)
@pytest.mark.usefixtures("no_bin")
def test_a_disk_is_barred_while_a_delete_may_still_arrive(fleet, code, unanswered, is_repeated):
    give_up(fleet, fleet.begun(DELETE), code, unanswered=unanswered)
    if is_repeated:
        fleet.fail(fleet.begun(DELETE), "INVALID_ARGUMENT")
    fleet.pass_(BARRED_AT_LEAST)
    assert "may still delete it" in refusal(fleet.take())
    for command in (second_name(disk(fleet)), RegisterVolumes((wanted(),)), SNAPSHOT, ExpandVolume(*KEY, 20)):
        assert "may still delete it" in refusal(fleet.do(command))
    fleet.pass_(BARRED_AT_MOST - BARRED_AT_LEAST)
    assert fleet.take().status == 200


def cleaning_up():
    fleet = Fleet()
    fleet.done(PutGuardedClass(GuardedClass(name="fast", plugin_id="p")))
    give_up(fleet, fleet.begun(CreateVolumes((Volume("v"),), classes={KEY: "fast"})))
    return fleet


def test_a_leaked_disk_is_registered_only_once_the_delete_of_its_clean_up_cannot_arrive():
    fleet = cleaning_up()
    fleet.done(fleet.call(*fleet.assigned()))
    (clean_up,) = fleet.assigned()
    give_up(fleet, clean_up.id)
    assert fleet.operation(clean_up.id).state == "leaked"
    assert "may still delete it" in refusal(fleet.do(second_name(clean_up.external_id)))
    fleet.pass_(BARRED_AT_MOST)
    fleet.done(second_name(clean_up.external_id))


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.usefixtures("no_bin")
def test_a_running_delete_lets_nobody_keep_or_use_its_disk(fleet, is_cancelled):
    id = fleet.begun(DELETE)
    if is_cancelled:
        fleet.done(CancelVolumeOperation(id))
    assert "being deleted" in refusal(fleet.take())
    for command in (DeregisterVolume(*KEY), DeregisterVolume(*KEY, force=True), second_name(disk(fleet))):
        assert "being deleted" in refusal(fleet.do(command))


def test_a_clean_up_spares_a_disk_that_was_made_here_and_deregistered():
    fleet = cleaning_up()
    (clean_up,) = fleet.assigned()
    fleet.done(fleet.call(fleet.operation(fleet.begun(CreateVolumes((wanted("w"),))))))
    kept = fleet.volume("w").external_id
    fleet.done(DeregisterVolume("default", "w"))
    fleet.done(ReportCall(clean_up.id, clean_up.attempt, "OK", result=CallResult(id=kept)))
    fleet.work()
    assert kept in fleet.driver.disks


@pytest.mark.parametrize("code", ["NOT_FOUND", "RESOURCE_EXHAUSTED"])
def test_a_refused_clone_is_not_cleaned_up_if_a_parameter_may_have_put_it_among_older_data(fleet, code):
    id = fleet.begun(CreateVolumes((wanted("w", clone_id=disk(fleet), parameters={"unheard-of": "old"}),)))
    fleet.fail(id, code)
    assert (fleet.operation(id).state, fleet.assigned()) == ("leaked", [])


@pytest.mark.usefixtures("no_bin")
def test_an_answer_to_the_second_call_says_nothing_about_the_first(fleet):
    id = fleet.begun(DELETE)
    fleet.fail(id, "UNAVAILABLE", unanswered=True)
    fleet.pass_(61)
    give_up(fleet, id, "INVALID_ARGUMENT", unanswered=False)
    assert "may still delete it" in refusal(fleet.take())


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.usefixtures("no_bin")
def test_a_silent_node_may_have_sent_its_delete_at_the_very_end_of_the_lease(fleet, is_down):
    delete = fleet.operation(fleet.begun(DELETE))
    fleet.done(CancelVolumeOperation(delete.id))
    if is_down:
        fleet.done(SetNodeStatus(delete.executor, "down"))
    fleet.pass_((delete.lease_until - fleet.state.log_time) / 10**9 + BARRED_AT_LEAST - 1)
    assert "may still delete it" in refusal(fleet.take())


@pytest.mark.usefixtures("no_bin")
def test_a_delete_is_not_repeated_once_a_host_turns_out_to_have_the_disk(fleet):
    id = fleet.begun(DELETE)
    fleet.fail(id, "NOT_SENT")
    tell(fleet, "n2", UnexpectedMount("/x", "p", disk(fleet)))
    fleet.work(120)
    assert (fleet.operation(id).state, fleet.driver.names()) == ("cancelled", ["v"])


def mount_without_a_record(fleet):
    tell(fleet, "n2", UnexpectedMount(Paths().staging(VolumeKey("p", disk(fleet)))))


@pytest.mark.parametrize("delete", [DELETE, DeleteVolume(*KEY)])
@pytest.mark.parametrize(
    ("happen", "why"),
    [
        (Fleet.take, "claimed by"),
        (leave_staged, "node n1 is unmounting"),
        (lambda fleet: tell(fleet, "n2", UnexpectedMount("/x", "p", disk(fleet))), "node n2 has a mount"),
        (mount_without_a_record, "node n2 has a mount"),
        (lambda fleet: fleet.done(NoteRecovery()), "an unknown host"),
        (lambda fleet: (fleet.done(NoteRecovery()), fleet.done(ConfirmNodes())), "hasn't said yet"),
        (lambda fleet: fleet.done(second_name(disk(fleet))), "names the same disk"),
        (lambda fleet: fleet.done(SNAPSHOT), "isn't finished"),
    ],
)
def test_a_disk_that_somebody_may_have_is_not_deleted(fleet, happen, why, delete):
    happen(fleet)
    assert why in refusal(fleet.do(delete))


# Sizes.


@pytest.mark.parametrize("stated", [10, 1000])
def test_a_register_does_not_change_the_capacity_of_a_disk_that_was_made_here(fleet, stated):
    fleet.done(ExpandVolume(*KEY, 100))
    fleet.work()
    fleet.done(RegisterAndExpand((wanted(capacity=stated, requested_capacity_min=50),)))
    fleet.work()
    assert fleet.volume("v").capacity == fleet.driver.disks[disk(fleet)].size == 100


def test_one_register_does_not_ask_for_two_sizes_of_one_disk(fleet):
    fleet.done(second_name(disk(fleet)))
    both = wanted(requested_capacity_min=100), wanted("alias", requested_capacity_min=50)
    assert "would expand one disk" in refusal(fleet.do(RegisterAndExpand(both)))
    assert not fleet.assigned()


def test_the_known_capacity_of_a_disk_rises_under_all_its_names_and_never_falls(fleet):
    fleet.done(second_name(disk(fleet)))
    for reported in (100, 50):
        expanding.take_capacity(fleet.state, "p", disk(fleet), reported)
        assert fleet.volume("v").capacity == fleet.volume("alias").capacity == 100
        assert fleet.state.lifecycle.disk_of(fleet.volume("v")).size == 100


def test_an_offline_expansion_waits_until_the_disk_is_unstaged(fleet):
    fleet.up("n1", attributes={"csi.p.expansion": "offline"})
    leave_staged(fleet)
    assert "unmount it first" in refusal(fleet.do(ExpandVolume(*KEY, 20)))
    tell(fleet, "n1")
    fleet.done(ExpandVolume(*KEY, 20))


@pytest.mark.parametrize("name", ["v", "alias"])
def test_an_offline_expansion_waits_for_a_host_without_a_node_agent(fleet, name):
    fleet.up("n1", attributes={"csi.p.expansion": "offline"})
    fleet.done(second_name(disk(fleet)))
    fleet.report("n3")
    assert fleet.take(name, node_id="n3").status == 200
    assert "unmount it first" in refusal(fleet.do(ExpandVolume(*KEY, 20)))
