"""A backup of the registry knows nothing of later writers, so a restore must not take their volumes for free."""

import pytest

from tests.registry.core.attachments.helpers import call, end, fleet, managed, report, take, the
from tests.registry.core.failover import restore
from tests.registry.core.machine import Machine
from tests.registry.core.restores.helpers import MOUNT, backup_of, tell
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.lifecycle.rows import FullDisk
from volstore.registry.core.restores import inheriting, recovery, unlisted
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.restores.rows import Ancestor
from volstore.registry.health.restores.lineage import Lineage, is_own, lineage_of, unknown_hosts
from volstore.registry.health.restores.waits import waits


def test_a_backup_is_the_clusters_own_only_by_its_origin_or_by_a_volume_that_the_cluster_has_had():
    state = fleet().state
    own = lineage_of(state)
    other_dates = {key: date + 1 for key, date in own.registered.items()}
    backups = (
        own,
        Lineage(own.hosts, own.registered, 0),
        Lineage(own.hosts, own.registered, 7),
        Lineage(own.hosts, other_dates, 0),
    )
    assert [is_own(state, backup) for backup in backups] == [True, True, False, False]


def test_only_a_backup_of_an_inherited_stretch_of_a_log_is_no_news():
    backup = fleet().state
    origin, index = backup.timers.origin, backup.index
    for stretch, is_known in (((origin, 0, index), True), ((origin, 0, index - 1), False), ((7, 0, index), False)):
        state = Machine().state
        recovery.note_ancestors(state, [Ancestor(*stretch)])
        assert recovery.is_ancestor(state, backup) == is_known


def test_the_backup_of_another_cluster_waits_for_the_operator_and_for_each_host_that_it_does_not_know():
    machine, backup = fleet(), Lineage(frozenset({"n1"}), {}, 7)
    assert "hosts_checked" in unknown_hosts(Machine().state, backup, checked=False)
    assert "hosts_checked" in unknown_hosts(machine.state, Lineage(frozenset(), {}, 7), checked=False)
    assert "n2 (up) hasn't said" in unknown_hosts(machine.state, backup, checked=True)
    report(machine, "n2")
    assert unknown_hosts(machine.state, backup, checked=True) == ""


def test_an_attach_from_before_a_recovery_waits_while_another_host_has_the_disk():
    machine = fleet()
    take(machine, "a1")
    machine.done(NoteRecovery())
    machine.done(ConfirmNodes())
    report(machine)
    tell(machine, "n2", MOUNT)
    assert "node n2 has it" in waits(machine.state, the(machine))
    assert unlisted.may_have_any(machine.state, machine.state.attachments.host("n2"))


def test_a_detach_after_a_fence_waits_if_a_recovery_has_put_that_fence_in_doubt():
    machine = fleet()
    take(machine, "a1")
    end(machine)
    machine.done(FenceNode("n1", True, force=True))
    machine.done(NoteRecovery())
    machine.done(ConfirmNodes())
    report(machine, "n2")
    tell(machine, "n1", MOUNT)
    assert "has it again" in waits(machine.state, the(machine))


def rebuilt_from(lost):
    """A new cluster that has a node agent already, and so inherits from the backup."""
    machine = Machine()
    machine.clock += 10**12
    machine.measured()
    machine.done(managed("n3"))
    report(machine, "n3")
    restore(machine, backup_of(lost), foreign=True, hosts_checked=True)
    return machine


def test_a_rebuilt_cluster_inherits_the_writer_and_the_doubt_about_its_attach():
    lost = fleet()
    take(lost, "a1")
    machine = rebuilt_from(lost)
    assert (list(machine.volume("v").write_claims), the(machine).doubt, call(machine).kind) == (["a1"], True, "attach")
    assert machine.state.allocation("a1").node_id == "n1"


def test_a_rebuilt_cluster_inherits_unlisted_mounts_but_no_fence():
    lost = fleet()
    take(lost, "a1")
    end(lost)
    lost.done(FenceNode("n1", True, force=True))
    tell(lost, "n2", MOUNT)
    machine = rebuilt_from(lost)
    assert (machine.state.attachments.host("n1").fenced, the(machine).fenced) == (False, False)
    assert list(machine.state.attachments.unlisted_on("p", "ext-v")) == ["n2"]


@pytest.mark.parametrize(
    ("of_backup", "present", "wins"),
    [
        (("made", 5), ("", 9), True),
        (("made", 9), ("made", 5), True),
        (("made", 5), ("made", 5), False),
        (("made", 5), ("made", 9), False),
        (("made", 5), ("made", 0), False),
        (("", 5), ("made", 9), False),
        (("", 5), ("", 9), False),
    ],
)
def test_a_backups_row_of_a_disk_wins_only_over_a_register_by_hand_or_an_earlier_disk(of_backup, present, wins):
    same = {"plugin_id": "p", "external_id": "e", "namespace": "default", "volume_id": "v"}
    disks = (FullDisk(**same, csi_name=name, born=born) for name, born in (of_backup, present))
    assert inheriting.is_better_known(*disks) == wins
