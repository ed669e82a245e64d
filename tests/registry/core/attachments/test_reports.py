"""Which report of a node ends a released claim, and which shows that a revoked disk is gone."""

import pytest

from tests.registry.core.attachments.helpers import call, end, fleet, release, report, take, the
from tests.registry.core.machine import volume
from volstore.registry.core.attachments import fences
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.attachments.reports import says_nothing_new
from volstore.registry.core.attachments.rows import AttachmentsReport, TargetState, UnexpectedMount, VolumeState
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.volumes.commands import DeregisterVolume


def mounted():
    machine = fleet(attaches=False)
    take(machine, "a1")
    report(machine, "n1", "a1", staged=True)
    return machine


def with_target(state):
    return (VolumeState("p", "ext-v", False, (TargetState("a1", state),)),)


@pytest.mark.parametrize("how", ["release", "fence"])
@pytest.mark.parametrize(
    ("work", "volumes", "is_gone"),
    [
        (0, (), True),
        (-1, (), False),
        (2, (), False),
        (0, with_target("waiting"), True),
        *((0, with_target(state), False) for state in ("publishing", "published", "unpublishing")),
    ],
)
def test_a_mount_is_gone_only_if_a_node_that_has_read_the_order_lacks_it(how, work, volumes, is_gone):
    machine = mounted()
    if how == "release":
        release(machine, "a1")
    else:
        machine.done(FenceNode("n1", True, force=True))
    machine.done(ReportAttachments("n1", "boot", machine.state.index + work, volumes))
    assert bool(machine.volume("v").in_use or machine.state.attachments.host("n1").revoked) != is_gone


def test_a_revoked_disk_is_not_gone_while_it_has_an_unexpected_mount():
    machine = mounted()
    machine.done(FenceNode("n1", True, force=True))
    machine.done(ReportAttachments("n1", "boot", machine.state.index, (), (UnexpectedMount("/mnt", "p", "ext-v", ""),)))
    assert machine.do(FenceNode("n1", False)).status == 409


def test_a_report_skips_the_log_only_if_it_changes_nothing():
    state, same = mounted().state, VolumeState("p", "ext-v", True, (TargetState("a1", "published"),))
    for boot, volumes, skips in (
        ("boot", (same,), True),
        ("next", (same,), False),
        ("boot", (), False),
        ("boot", (same, VolumeState("p", "unlisted", True, ())), False),
    ):
        assert says_nothing_new(state, AttachmentsReport("n1", boot, state.index, volumes)) == skips


def test_a_report_needs_the_log_if_only_one_of_two_disks_has_changed():
    machine = mounted()
    machine.register(volume("w"))
    machine.done(ClaimVolume("default", "w", "a1", WRITE))
    assert not says_nothing_new(machine.state, AttachmentsReport("n1", "boot", machine.state.index, ()))


def test_the_first_report_after_a_recovery_needs_the_log():
    machine = fleet(attaches=False)
    report(machine)
    machine.done(NoteRecovery())
    assert not says_nothing_new(machine.state, AttachmentsReport("n1", "boot", machine.state.index, ()))


def test_a_claim_that_is_taken_back_keeps_its_mode_and_loses_the_force_of_its_release():
    machine = mounted()
    machine.done(ReleaseClaim("default", "v", "a1", 3, force=True))
    release(machine, "a1")
    assert [claim.force for claim in the(machine).claims] == [True]
    assert machine.do(ClaimVolume("default", "v", "a1", READ, resume=True)).status == 409
    machine.done(ClaimVolume("default", "v", "a1", WRITE, resume=True))
    release(machine, "a1")
    assert [claim.force for claim in the(machine).claims] == [False]


def test_a_volume_is_not_deregistered_even_by_force_before_its_disk_is_unstaged():
    machine = mounted()
    release(machine, "a1")
    report(machine, staged=True)
    assert "volume in use" in machine.do(DeregisterVolume("default", "v", force=True)).text
    report(machine)
    machine.done(DeregisterVolume("default", "v"))


def test_the_end_of_a_drain_releases_nothing():
    machine = mounted()
    assert fences.drain(machine.state, "n1", on=False) is None
    assert the(machine).live


def test_a_disk_stays_attached_during_its_boot_and_gets_no_claim_while_it_is_being_detached():
    machine = fleet()
    take(machine, "a1")
    end(machine)
    for _ in range(2):
        report(machine, "n1", "a1", staged=True)
    assert the(machine).state == "attached"
    release(machine, "a1")
    report(machine)
    running = call(machine)
    report(machine)
    assert call(machine) == running
    assert "is being detached" in take(machine, "a1")[1]
