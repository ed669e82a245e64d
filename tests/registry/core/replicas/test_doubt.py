"""What restores and recoveries do to a replicated disk whose owner has changed since the backup."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import backup, restore
from tests.registry.core.machine import Machine
from tests.registry.core.replicas.cluster import DISK, ask, held, hosts, pair, refusal, request, retired, shown
from volstore.protocol.replicas import ALONE, PARTED, TAKE_OVER
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.commands import OUTDATED, RecallPair, ReplaceCopy, UseCopy
from volstore.registry.core.replicas.demand import is_fenced, orders_for
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery


def taken_over():
    """Return the cluster after b has taken over, and a backup from before."""
    machine = held()
    data = backup(machine)
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER, PARTED)
    return machine, data


def recovered(data):
    machine = Machine()
    machine.fsm.restore([data])
    machine.done(NoteRecovery())
    return machine


def restored_into(machine, data):
    restore(machine, data, foreign=True, hosts_checked=True)
    return machine


LOSSES = {
    "recovery": recovered,
    "new cluster": lambda data: restored_into(Machine().measured(), data),
    "cluster with hosts": lambda data: restored_into(hosts("ab"), data),
}


def orders(machine, node):
    return orders_for(machine.state, machine.state.replicas.get(DISK), node)


def recall(machine, node, stored):
    return RecallPair(*DISK, node, orders(machine, node).doubted_since, stored)


def test_a_restore_of_the_clusters_own_backup_changes_nothing():
    machine, data = taken_over()
    before = machine.state.replicas.get(DISK)
    restore(machine, data)
    assert (machine.state.replicas.get(DISK), orders(machine, "a").doubted_since) == (before, 0)


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize("loss", LOSSES)
def test_an_old_row_accepts_nothing_until_both_hosts_have_sent_their_pairs(loss, order):
    lost, data = taken_over()
    machine = LOSSES[loss](data)
    stored, late = {"a": pair(machine), "b": pair(lost)}, request(lost, "b", ALONE)
    assert shown(machine) == "a:current* b:current"
    for node in order:
        machine = machine.restored()
        for command in (request(machine, "a", ALONE), ReplaceCopy(*DISK, "a", "b")):
            assert refusal(machine, command)
        assert "hasn't said yet what it knows" in refusal(machine, late)
        assert (orders(machine, node).recalled, orders(machine, node).wanted) == (False, False)
        machine.done(recall(machine, node, stored[node]))
    assert (shown(machine), machine.state.attachments.of_volume(*DISK)) == ("a:behind b:current*", [])
    assert machine.do(late).status == OUTDATED
    ask(machine, "b", ALONE)


def test_a_second_recovery_asks_both_hosts_again():
    lost, data = taken_over()
    machine = recovered(data)
    first = recall(machine, "a", pair(machine))
    machine.done(first)
    assert orders(machine, "a").recalled
    machine.done(NoteRecovery())
    assert machine.do(first).status == OUTDATED
    machine.done(recall(machine, "b", pair(lost)))
    assert "node a hasn't said" in refusal(machine, request(machine, "b", ALONE))


def test_a_copy_that_was_made_in_the_lost_part_is_waited_for():
    lost, data = taken_over()
    lost.done(ReplaceCopy(*DISK, "a", "c"))
    machine = recovered(data)
    machine.done(recall(machine, "a", pair(machine)))
    machine.done(recall(machine, "b", pair(lost)))
    assert "node c hasn't said" in refusal(machine, request(machine, "b", ALONE))
    machine.done(recall(machine, "c", pair(lost)))
    assert (shown(machine), machine.state.attachments.of_volume(*DISK)) == ("b:current* c:behind", [])


def test_an_operator_ends_the_wait_for_a_host_that_is_off_for_good():
    lost, data = taken_over()
    machine = recovered(data)
    assert "node b hasn't said" in refusal(machine, UseCopy(*DISK, "b", pair(machine).epoch))
    machine.done(recall(machine, "b", pair(lost)))
    command = UseCopy(*DISK, "b", pair(machine).epoch)
    assert "volstore node fence a" in refusal(machine, command)
    machine.done(FenceNode("a", True, force=True))
    machine.done(command)
    assert (shown(machine), orders(machine, "b").doubted_since) == ("b:current* a:behind", 0)
    assert pair(machine).epoch > pair(lost).epoch + 10**6, "the silent host may have stored later epochs"


@pytest.mark.parametrize("change", [{"owner": "nobody"}, {"epoch": 2**63}, {"state": "fine"}, {"node_id": "b"}])
def test_a_pair_that_the_servers_cannot_have_made_is_refused(change):
    lost, data = taken_over()
    machine, (first, second) = recovered(data), pair(lost).copies
    if change.keys() <= set(first.__struct_fields__):
        change = {"copies": (replace(first, **change), second)}
    assert "validation:" in refusal(machine, recall(machine, "b", replace(pair(lost), **change)))


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize(("owner", "ousted", "holders"), [("a", "", "a"), ("", "", "a"), ("b", "", ""), ("", "a", "")])
def test_a_recall_takes_the_volume_only_from_a_host_that_has_lost_it(order, owner, ousted, holders):
    machine = recovered(backup(held()))
    old, ids = pair(machine), {copy.node_id: copy.id for copy in pair(machine).copies} | {"": ""}
    newer = replace(old, epoch=machine.state.index + 1000, owner=ids[owner], ousted=ids[ousted], witness=ids["b"])
    for node in order:
        machine.done(recall(machine, node, newer if node == "b" else old))
    assert pair(machine) == replace(newer, epoch=newer.epoch + 1, witness="")
    assert "".join(machine.volume("v").write_claims) == holders


def test_a_row_that_is_not_in_doubt_takes_no_recall():
    machine = held()
    assert "aren't in doubt" in refusal(machine, recall(machine, "b", replace(pair(machine), epoch=10**6, owner="")))


def test_a_copy_that_seems_to_be_behind_is_not_replaced_while_the_row_is_in_doubt():
    machine = recovered(backup(taken_over()[0]))
    assert "hasn't said yet" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))


def test_a_node_that_a_recovery_may_have_lost_does_not_count_as_off():
    machine = held()
    assert (is_fenced(machine.state, "lost"), is_fenced(recovered(backup(machine)).state, "lost")) == (True, False)


def test_a_retired_copy_comes_only_with_its_disk_from_another_clusters_backup():
    lost, before = taken_over()
    lost.done(ReplaceCopy(*DISK, "a", "c"))
    assert retired(restored_into(hosts(), backup(lost))) == {"a": False}
    assert retired(restored_into(restored_into(hosts(), before), backup(lost))) == {}


def test_after_a_recovery_a_standby_takes_over_only_once_failover_is_resumed():
    machine = recovered(backup(held()))
    stored = pair(machine)
    for node in "ab":
        machine.done(recall(machine, node, stored))
    report(machine, "b")
    machine.done(ConfirmNodes())
    machine.done(SetNodeStatus("a", "down"))
    assert "isn't due" in refusal(machine, request(machine, "b", TAKE_OVER))
    machine.done(ResumeAfterRestore())
    ask(machine, "b", TAKE_OVER, PARTED)
    assert shown(machine) == "a:behind b:current*"
