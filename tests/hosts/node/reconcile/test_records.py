"""A record and a report include all that may be mounted, because the next host gets a volume that they leave out."""

import pytest

from tests.hosts.node.reconcile.situations import (
    BEGUN,
    BOUND,
    DISK,
    GOING,
    GONE,
    MOUNT,
    OTHER,
    THERE,
    claim,
    record,
    target,
    work,
)
from volstore.hosts.csi.codes import FINAL, NOT_SENT, UNKNOWN
from volstore.hosts.node.reconcile import observe, steps, transitions
from volstore.hosts.node.reconcile.paths import Paths
from volstore.hosts.node.reconcile.record import STARTED, UNDOING, Disk, Progress, Seen
from volstore.hosts.node.reconcile.steps import Step
from volstore.hosts.node.reconcile.transitions import NOT_MOUNTED, StepOutcome
from volstore.linux.mounts.mountinfo import MountTable
from volstore.protocol.work import BLOCK_DEVICE, LEAVING, READ, Root

PERHAPS = Progress(phase=STARTED, doubt=True, unanswered=True)
MAY_COME = Progress(doubt=True, unanswered=True)
OK, FAILED, TIMED_OUT = StepOutcome(), StepOutcome(UNKNOWN), StepOutcome(UNKNOWN, answered=False)
PATHS, KEY = Paths(), record().key
STAGING, TARGET = PATHS.staging(KEY), PATHS.target(KEY, "a")


def after(step, progress, outcome, seen=None):
    stored = record(target(progress)) if step.item else record(stage=progress)
    begun = transitions.begin(stored, step, work(claim()), seen or Seen())
    return transitions.finish(begun, step, outcome).progress(step.item)


@pytest.mark.parametrize("step", [Step(steps.STAGE), Step(steps.PUBLISH, "a")])
@pytest.mark.parametrize(
    ("before", "outcome", "expected"),
    [
        (GONE, OK, THERE),
        (Progress(force=True, owed=True), OK, THERE),
        (GONE, StepOutcome(NOT_SENT), BEGUN),
        (GONE, StepOutcome(FINAL), GOING),
        (GONE, StepOutcome(NOT_MOUNTED), GOING),
        (GONE, FAILED, Progress(phase=STARTED, doubt=True)),
        (GONE, TIMED_OUT, PERHAPS),
        (PERHAPS, FAILED, PERHAPS),
    ],
)
def test_a_call_that_failed_may_still_mount(step, before, outcome, expected):
    assert after(step, before, outcome) == expected


@pytest.mark.parametrize("step", [Step(steps.UNSTAGE), Step(steps.UNPUBLISH, "a")])
def test_a_doubtful_mount_is_gone_only_after_two_clean_removals_in_a_row(step):
    assert (after(step, THERE, OK), after(step, THERE, FAILED)) == (GONE, GOING)
    once = after(step, PERHAPS, OK)
    assert (once.phase, after(step, once, OK)) == (UNDOING, MAY_COME)
    assert after(step, after(step, once, FAILED), OK) == once
    assert after(step, once, OK, Seen(staging=(MOUNT,), targets={"a": (MOUNT,)})) == once


@pytest.mark.parametrize("step", [Step(steps.CLEAN_UP), Step(steps.CLEAN_UP, "a")])
def test_a_forced_removal_counts_only_if_it_worked_and_the_plugin_is_told_later(step):
    assert (after(step, THERE, FAILED).phase, after(step, THERE, OK)) == (UNDOING, Progress(owed=True))


def test_a_bind_is_on_record_until_it_was_removed():
    bare, bound, unbind = record(target(path="/data")), record(target(**BOUND)), Step(steps.UNBIND, "a")
    assert transitions.bound(bare, "a", MOUNT.origin, made=False) == bound
    assert [transitions.finish(bound, unbind, outcome) for outcome in (FAILED, OK)] == [bound, bare]
    again = transitions.begin(bound, Step(steps.PUBLISH, "a"), work(claim(path="/data")), Seen())
    assert again == record(target(BEGUN, **BOUND))


def test_forcing_one_target_leaves_the_staging_to_the_others():
    assert transitions.forced(record(target(), target(id="b")), "a").stage == THERE
    assert transitions.forced(record(target()), steps.STAGING).stage == THERE
    assert transitions.forced(record(target()), "a").stage.force


@pytest.mark.parametrize(
    ("boot", "before", "expected"),
    [
        ("boot", BEGUN, PERHAPS),
        ("boot", THERE, THERE),
        ("boot", MAY_COME, MAY_COME),
        ("next", THERE, BEGUN),
        ("next", MAY_COME, GONE),
    ],
)
def test_calls_and_disks_outlast_a_node_agent_but_no_boot(boot, before, expected):
    loaded = transitions.loaded(record(target(before, **BOUND), stage=before, disks=(DISK,), stage_mounts=True), boot)
    kept = {"disks": (DISK,), "stage_mounts": True} if boot == "boot" else {}
    assert loaded == record(target(expected, **BOUND), stage=expected, boot_id=boot, **kept)


@pytest.mark.parametrize("over", [transitions.doubts_over, transitions.calls_over])
def test_a_volume_that_a_late_call_may_have_staged_is_unstaged_again(over):
    assert [over(record(stage=stage)).stage.phase for stage in (MAY_COME, GONE, PERHAPS)] == [
        UNDOING,
        GONE.phase,
        STARTED,
    ]


@pytest.mark.parametrize(
    ("desired", "seen", "expected"),
    [
        (work(claim()), Seen(), record(stage=GONE)),
        (work(attachment_mode=BLOCK_DEVICE), Seen(), record(stage=GONE, block=True)),
        (work(staged=True), Seen(), record(stage=PERHAPS)),
        (work(staged=True, state=LEAVING), Seen(), record(stage=Progress(phase=UNDOING, doubt=True, unanswered=True))),
        (work(), Seen(staging=(MOUNT,)), record(stage=PERHAPS, stage_mounts=True)),
        (work(), Seen(foreign=("/unknown",)), record(stage=PERHAPS)),
        (work(claim(reported=True, mode=READ)), Seen(), record(target(PERHAPS, read_only=True), stage=PERHAPS)),
        (
            work(claim(path="/data")),
            Seen(targets={"a": (MOUNT,)}, paths={"a": (MOUNT, OTHER)}),
            record(target(PERHAPS, path="/data", bound=MOUNT.origin), stage=PERHAPS),
        ),
    ],
)
def test_a_lost_record_is_rebuilt_with_all_that_the_host_or_the_servers_know_of(desired, seen, expected):
    assert transitions.rebuilt(desired, seen, "boot") == expected


def test_a_volume_that_must_leave_is_undone_with_the_targets_that_nobody_knows():
    left = transitions.given_up(record(stage=GONE), ["#1"])
    assert left.stage == left.progress("#1") == GOING


@pytest.mark.parametrize(
    ("block", "kind", "life"), [(False, steps.UNPUBLISH, "2"), (True, steps.PUBLISH, "2"), (True, steps.UNPUBLISH, "1")]
)
def test_each_disk_is_noted_so_that_the_kernel_is_asked_whether_it_is_free(block, kind, life):
    found = Disk(device=DISK.device, life="2"), Disk(device="8:16", life="3")
    noted = transitions.with_disks(record(block=block, disks=(DISK,)), Step(kind, "a"), found)
    assert [disk.life for disk in noted.disks] == [life, "3"]


def table(points):
    return MountTable(MOUNT._replace(point=point) for point in points)


def report(stored, desired, *points):
    records, wanted = {KEY: stored} if stored else {}, {KEY: desired} if desired else {}
    return observe.report(
        table(points), PATHS, records, wanted, {}, boot_id="boot", work_index=7, is_device=TARGET.__eq__
    )


@pytest.mark.parametrize(
    ("stored", "points", "expected"),
    [
        (record(target(GONE), stage=GONE), [], ""),
        (record(stage=BEGUN), [], "staged"),
        (record(stage=GOING), [], "staged"),
        (record(stage=MAY_COME), [], "staged"),
        (record(target(MAY_COME), target(GONE, "b"), stage=GONE), [], "staged"),
        (record(stage=GONE, disks=(DISK,)), [], "staged"),
        (record(target(GOING), stage=GONE), [], "unpublishing"),
        (record(target(GONE), stage=GONE), [TARGET], "unpublishing"),
        (record(target(GONE), stage=GONE, block=True), [], "unpublishing"),
        (record(target(GONE, **BOUND), stage=GONE), [], "unpublishing"),
        (record(target(BEGUN)), [TARGET], "staged publishing"),
        (record(target(read_only=True)), [TARGET], "staged publishing"),
        (record(target(**BOUND)), [TARGET], "staged publishing"),
        (record(target(**BOUND)), [TARGET, "/data"], "staged published"),
    ],
)
def test_a_report_lists_all_that_may_be_there(stored, points, expected):
    told, words = report(stored, work(claim()), *points), []
    for volume in told.attachments:
        assert (volume.plugin_id, volume.external_id) == KEY
        words += ["staged"] * volume.staged + [each.state for each in volume.targets]
    assert (" ".join(words), told.unexpected, told.boot_id, told.work_index) == (expected, [], "boot", 7)


@pytest.mark.parametrize(
    ("stored", "desired", "points", "expected"),
    [
        (record(target()), work(), [TARGET], [(TARGET, *KEY, "a")]),
        (record(), work(), [TARGET], [(TARGET, *KEY, "")]),
        (record(), None, [], [(STAGING, *KEY, "")]),
        (record(stage=GONE), None, [f"{STAGING}/inner"], [(STAGING, *KEY, "")]),
        (record(stage=GONE, disks=(DISK,)), None, [], [(STAGING, *KEY, "")]),
        (None, None, [STAGING, TARGET], [(STAGING, "", "", ""), (TARGET, "", "", "")]),
    ],
)
def test_a_report_names_the_mounts_that_the_servers_do_not_list(stored, desired, points, expected):
    told = report(stored, desired, *points).unexpected
    assert [(each.path, each.plugin_id, each.external_id, each.allocation_id) for each in told] == expected


def test_a_mount_inside_a_target_is_seen():
    seen = observe.look(table([TARGET, f"{TARGET}/inner"]), PATHS, KEY, None, work(claim()), bool)
    assert (seen.shows("a"), seen.below, seen.foreign) == (True, {"a": (f"{TARGET}/inner",)}, ())


@pytest.mark.parametrize(
    "left", [target(), target(Progress(doubt=True)), target(Progress(owed=True)), target(GONE, **BOUND)]
)
def test_a_target_of_which_something_may_be_left_is_not_forgotten(left):
    stored = transitions.finish(record(left, target(GONE, "b"), stage=GOING), Step(steps.UNSTAGE), OK)
    assert (
        stored
        == transitions.freed(record(left, target(GONE, "b"), stage=GONE, disks=(DISK,)))
        == record(left, stage=GONE)
    )
    assert not stored.nothing_left


def test_a_late_mount_is_expected_also_from_a_plugin_that_does_not_stage():
    stored = record(target(Progress(phase=UNDOING, doubt=True, unanswered=True, clean=1)), stage=GONE)
    assert transitions.finish(stored, Step(steps.UNPUBLISH, "a"), OK).unanswered
    assert not record(stage=GONE, disks=(DISK,)).nothing_left


def test_a_staging_mount_is_noted_so_that_no_empty_directory_is_published_in_its_place():
    staged = transitions.finish(record(stage=BEGUN), Step(steps.STAGE), StepOutcome(staging_mounted=True))
    assert staged.stage_mounts


def test_users_get_the_subdirectory_that_has_their_files():
    desired = work(claim(reported=True), root=Root(subdirectory="files"))
    for stored in (
        transitions.rebuilt(desired, Seen(), "boot"),
        transitions.begin(record(), Step(steps.PUBLISH, "a"), desired, Seen()),
    ):
        assert stored.targets["a"].directory("/top") == "/top/files"


@pytest.mark.parametrize(("device", "progress"), [(MOUNT.device, GOING), (OTHER.device, THERE)])
def test_only_the_mounts_of_a_file_system_that_died_are_undone(device, progress):
    assert transitions.died(record(), Seen(staging=(MOUNT,)), device) == record(stage=progress)
    assert transitions.died(record(target()), Seen(targets={"a": (MOUNT,)}), device) == record(target(progress))
