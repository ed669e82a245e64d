"""The objects that commands name: the audit log names everything that can change."""

from tests.registry.core.acl.access import COMMANDS
from tests.registry.core.machine import volume
from volstore.registry.core.acl.commands import PutClusterKeys
from volstore.registry.core.answers import RememberAnswer
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import VolumeState
from volstore.registry.core.claims.commands import (
    ClaimKey,
    ClaimVolume,
    DetachVolume,
    SweepClaims,
    SweepClaimsOfGoneAllocations,
)
from volstore.registry.core.cluster_commands import AdoptLevel, AdvanceTime, NoteLeader
from volstore.registry.core.commands import named_in
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.notify.commands import SetReceivers
from volstore.registry.core.restores.commands import ConfirmNodes, NoteRecovery
from volstore.registry.core.schedules.commands import RunSchedules
from volstore.registry.core.volume_backups.commands import RunBackups
from volstore.registry.core.volumes.commands import RegisterVolumes

OF_THE_CLUSTER = {
    RunBackups,
    RunSchedules,
    AdoptLevel,
    AdvanceTime,
    BoundHistory,
    SetReceivers,
    ConfirmNodes,
    NoteRecovery,
    PutClusterKeys,
    RememberAnswer,
}


def test_each_current_command_names_what_it_changes() -> None:
    current = [command for command, _ in COMMANDS if ".legacy." not in type(command).__module__]
    current += [kind((ClaimKey("default", "v", "a1", "n1"),)) for kind in (SweepClaims, SweepClaimsOfGoneAllocations)]
    assert {type(command) for command in current} - {
        type(one) for one in current if any(named_in(one))
    } == OF_THE_CLUSTER


def test_rows_are_named_with_their_namespaces_and_claims_with_their_allocation() -> None:
    rows = (volume("a"), volume("b", namespace="prod"))
    assert list(named_in(RegisterVolumes(rows))) == ["default/a", "prod/b"]
    assert list(named_in(ClaimVolume("prod", "a", "alloc", 1))) == ["prod/a", "prod/alloc"]
    assert list(named_in(NoteLeader("s1", 3, ("s1", "s2")))) == ["s1"]
    assert list(named_in(AdvanceTime(0, 1))) == []


def test_a_detach_names_its_node_and_a_hosts_report_its_disks() -> None:
    assert list(named_in(DetachVolume("prod", "a", "n1"))) == ["prod/a", "n1"]
    assert list(named_in(ReportAttachments("n1", "boot", 1, (VolumeState("p", "disk", True),)))) == ["disk", "n1"]
