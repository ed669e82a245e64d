"""When a volume's calls are cut short, and when they rest for good."""

from tests.hosts.csi.world import attachment, claim
from volstore.hosts.csi.codes import FINAL
from volstore.hosts.node.reconcile.reconciler import VolumeState
from volstore.hosts.node.reconcile.record import Progress, Record
from volstore.hosts.node.reconcile.steps import PUBLISH, STAGE, STAGING, TELL, UNSTAGE, Step, is_hurried
from volstore.hosts.node.reconcile.transitions import StepOutcome


def test_force_hurries_only_calls_that_undo() -> None:
    record = Record(plugin_id="p", external_id="v", block=False, boot_id="b", stage=Progress(force=True))
    hurried = [kind for kind in (STAGE, PUBLISH, UNSTAGE, TELL) if is_hurried(Step(kind), None, record)]
    assert hurried == [UNSTAGE, TELL]


def test_a_forced_release_cuts_one_call_short() -> None:
    volume, forced = VolumeState(), claim("a1", released=True, force=True)
    volume.is_wanted_as(attachment(forced))
    assert volume.hurried
    volume.hurried = False
    volume.is_wanted_as(attachment(forced, claim("a2")))
    assert not volume.hurried


def test_an_unimplemented_call_waits_until_the_work_changes() -> None:
    volume = VolumeState()
    volume.back_off(STAGING, StepOutcome(FINAL, "no such call", code="UNIMPLEMENTED"), 0)
    volume.back_off("a1", StepOutcome(FINAL, "no such disk", code="NOT_FOUND"), 0)
    assert volume.backing_off(10**9) == {STAGING: "no such call"}
    volume.is_wanted_as(attachment(claim()))
    assert volume.backing_off(0) == {}
