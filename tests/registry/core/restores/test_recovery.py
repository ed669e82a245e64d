"""After a recovery, or a restore into another cluster, no volume is given away that some host may have."""

from collections.abc import Callable
from hashlib import sha256
from random import Random

import pytest

from tests.problems import of_registry
from tests.registry.core.attachments.helpers import end, fleet, release, report, row, take
from tests.registry.core.legacy.forms import as_released
from tests.registry.core.machine import SECOND, Machine, fingerprint, node, put_managed_node, volume
from tests.registry.core.restores.helpers import FENCE, MOUNT, tell
from tests.registry.core.store.helpers import begin_restore
from tests.simulation.machine import RegistryFlavour
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.codec import decode
from volstore.registry.core.commands import Command
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.restores.commands import (
    BeginRestore,
    ConfirmNodes,
    NoteRecovery,
    RestoreBackup,
    RestorePiece,
)
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.health.nodes import problems
from volstore.registry.health.restores.lineage import is_own, lineage_of
from volstore.registry.health.restores.waits import waits

NO_CLOCK = -problems.MOUNT_SECONDS * SECOND
"""A date at which no mount counts as just begun."""
Lose = Callable[[Machine], Machine]


def recovered(machine: Machine) -> Machine:
    machine.done(NoteRecovery())
    return machine


FOREIGN = RestoreBackup("r", foreign=True)


def moved(machine: Machine, new: Machine | None = None, last: Command = FOREIGN) -> Machine:
    backup, new = b"".join(machine.fsm.capture().chunks()), new or Machine().measured()
    new.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    new.done(RestorePiece("r", 1, backup))
    assert new.do(last).index == new.state.index
    return new


@pytest.fixture(params=[recovered, moved, lambda machine: recovered(machine).restored()])
def lose(request: pytest.FixtureRequest) -> Lose:
    way: Lose = request.param
    return way


def test_a_foreign_backup_waits_for_the_operator_unless_the_hosts_are_checked() -> None:
    assert "volstore node hosts-checked" in take(moved(fleet()), "a2")[1]
    checked = RestoreBackup("r", foreign=True, hosts_checked=True)
    assert "node n1 hasn't said yet" in take(moved(fleet(), last=checked), "a2")[1]


def test_a_claim_waits_for_the_operator_and_for_each_known_host(lose: Lose) -> None:
    machine = lose(fleet())
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    assert "volstore node hosts-checked" in take(machine, "a2")[1]
    assert "volstore node hosts-checked" in next(of_registry(machine.state, NO_CLOCK)).text
    machine.done(ConfirmNodes())
    assert "node n1 hasn't said yet" in take(machine, "a2")[1]
    tell(machine, "n1", MOUNT)
    assert "node n1 has it" in take(machine, "a2")[1]
    tell(machine, "n1")
    assert take(machine, "a2") == (200, "")


@pytest.mark.parametrize("attaches", [True, False])
def test_an_old_claim_is_not_set_up_before_the_operator_has_checked(lose: Lose, attaches: bool) -> None:
    take(machine := fleet(attaches=attaches), "a1")
    machine = lose(machine)
    tell(machine, "n1")
    tell(machine, "n2")
    assert (old := row(machine)) is not None
    assert "hosts-checked" in waits(machine.state, old)
    machine.done(ConfirmNodes())
    assert waits(machine.state, old) == ""
    assert machine.state.attachments.hosts.rows["n1"].work_index == machine.state.index


def test_a_report_about_lost_work_does_not_count(lose: Lose) -> None:
    lost = (machine := fleet()).state.index + 3
    machine = lose(machine)
    for _ in range(5):
        machine.done(ConfirmNodes())
    machine.done(ReportAttachments("n1", "boot", lost))
    assert "node n1 hasn't said yet" in take(machine, "a2")[1]


@pytest.mark.parametrize("outdated", [FENCE, put_managed_node(node("n1", node_plugins={}))])
def test_a_host_may_have_lost_its_fence_or_got_the_plugin(lose: Lose, outdated: ReportNode) -> None:
    (machine := fleet(attaches=False)).done(outdated)
    (machine := lose(machine)).done(ConfirmNodes())
    assert "node n1 hasn't said yet" in take(machine, "a2")[1]
    machine.done(FENCE)
    assert take(machine, "a2") == (200, "")


@pytest.mark.parametrize("way", [recovered, lambda machine: moved(machine)], ids=["recovery", "new cluster"])
@pytest.mark.parametrize("is_fenced", [True, False])
def test_a_host_that_never_had_the_plugin_must_report_too(way, is_fenced):
    (machine := fleet(attaches=False)).done(put_managed_node(node("n3", node_plugins={})))
    if is_fenced:
        machine.done(FenceNode("n3", True, force=True))
    (machine := way(machine)).done(ConfirmNodes())
    tell(machine, "n1")
    assert "node n3 hasn't said yet" in take(machine, "a2")[1]
    tell(machine, "n3")
    assert take(machine, "a2") == (200, "")


def test_an_old_detach_waits_until_its_host_has_reported_that_the_disk_is_unstaged(lose):
    take(machine := fleet(), "a1")
    end(machine)
    release(machine, "a1")
    report(machine)
    (machine := lose(machine)).done(ConfirmNodes())
    assert "node n1 hasn't said yet" in waits(machine.state, row(machine))
    tell(machine, "n1", MOUNT)
    assert "node n2 hasn't said yet" in waits(machine.state, row(machine)), "its controller may be busy"
    tell(machine, "n2")
    assert "node n1 has it again" in waits(machine.state, row(machine))
    report(machine, staged=True)
    assert "node n1 hasn't unmounted it" in waits(machine.state, row(machine))
    report(machine)
    assert waits(machine.state, row(machine)) == ""


def test_a_restore_does_not_end_the_wait() -> None:
    begin_restore(machine := fleet())
    recovered(machine).done(RestoreBackup("r"))
    assert "hosts-checked" in take(machine, "a2")[1]


@pytest.mark.parametrize("writes", [1, 100])
def test_another_clusters_backup_keeps_its_time_and_its_history(writes: int) -> None:
    """A write before the first measure sets log time to the date. Without one, it begins at 0."""
    old, new = Machine().measured(), Machine()
    old.report("n1", node_plugins={"p": fingerprint()})
    old.done(RegisterVolumes((volume(),)))
    old.done(DeregisterVolume("default", "v"))
    for _ in range(writes):
        new.done(PutNamespace("other"))
    moved(old, new.measured())
    assert [change.gone for change in new.state.recorder.table.changes(("default", "v"))] == [True]
    assert new.state.log_time == old.state.log_time


@pytest.mark.parametrize("earlier", [0, 1])
def test_two_recoveries_from_the_same_data_share_no_indexes(earlier: int) -> None:
    first = recovered(fleet()) if earlier else fleet()
    second = first.restored()
    second.clock += 60 * SECOND
    assert recovered(second).state.index >= recovered(first).state.index + 60_000


@pytest.mark.parametrize(("seed", "level"), [(0, LEVEL), (1, LEVEL), (2, 10), (3, 8)])
def test_members_agree_through_losses_though_one_restarts_from_snapshots(seed: int, level: int) -> None:
    draw, straight, other = Random(seed), Machine(level).measured(), Machine(level).measured()
    backups = []

    def both(command: Command) -> None:
        assert straight.do(command) == other.do(command)
        assert straight.fsm.digest() == other.fsm.digest()
        assert straight.state.attachments.unheard() == other.state.attachments.unheard()

    for _ in range(30):
        for _ in range(20):
            both(decode(RegistryFlavour().background(draw.randrange(10**6), 0)).command)
        both(ReportAttachments(f"host-{draw.randrange(3)}", "boot", straight.state.index))
        backups.append(b"".join(straight.fsm.capture().chunks()))
        backup = draw.choice(backups[-4:])
        both(BeginRestore("r", len(backup), sha256(backup).digest()))
        both(RestorePiece("r", 1, backup))
        restore = RestoreBackup("r", *(draw.random() < 0.5 for _ in range(3)))
        both(as_released(draw.choice((ConfirmNodes(), NoteRecovery(), restore)), level))
        other = other.restored()


def begun_at(date: int) -> Machine:
    machine = Machine()
    machine.done(AdvanceTime(0, 0, date))
    machine.report("n1", node_plugins={"p": fingerprint()})
    machine.register(volume("v"))
    return machine


def test_a_cluster_knows_its_backup_after_all_volumes_are_gone_and_not_that_of_its_twin() -> None:
    machine, twin = begun_at(SECOND), begun_at(2 * SECOND)
    backup = lineage_of(machine.restored().state)
    machine.done(DeregisterVolume("default", "v"))
    assert is_own(machine.state, backup)
    assert not is_own(twin.state, backup)


def test_a_cluster_with_a_foreign_backup_stays_itself_and_leaves_all_known_indexes_behind() -> None:
    lost = begun_at(SECOND)
    new = moved(lost, begun_at(2 * SECOND)).restored()
    assert new.state.timers.origin == 2 * SECOND
    assert new.state.unbroken_since > 10**9
    assert not is_own(new.state, lineage_of(lost.state))
    assert moved(new, begun_at(3 * SECOND)).state.timers.origin == 3 * SECOND


@pytest.mark.parametrize(("level", "leaps"), [(8, False), (LEVEL, True)])
def test_without_agents_the_index_leaps_after_a_recovery_from_level_9_on(level, leaps):
    machine = Machine(level).measured()
    machine.done(as_released(NoteRecovery(), level))
    assert (machine.state.index > 10**9) == leaps
    assert machine.restored().state.unbroken_since == machine.state.index


def test_a_registry_without_agents_needs_only_a_resume_after_a_loss(lose: Lose) -> None:
    machine = lose(Machine().measured())
    (problem,) = of_registry(machine.state, NO_CLOCK)
    assert problem.text.endswith("run volstore operator resume")
    machine.done(ResumeAfterRestore())
    assert not list(of_registry(machine.state, NO_CLOCK))
