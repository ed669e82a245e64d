"""The next step in each situation in which a wrong step would lose data or let a second writer in."""

from random import Random

import pytest

from tests.hosts.node.reconcile import unreliable
from tests.hosts.node.reconcile.situations import (
    BEGUN,
    BOUND,
    DISK,
    GOING,
    GONE,
    MOUNT,
    OTHER,
    READ_ONLY,
    THERE,
    claim,
    record,
    target,
    work,
)
from volstore.hosts.node.reconcile import requests
from volstore.hosts.node.reconcile.paths import Paths
from volstore.hosts.node.reconcile.record import UNDOING, PluginFacts, Progress, Seen
from volstore.hosts.node.reconcile.steps import PUBLISH, STAGE, UNPUBLISH, Nesting, Step, is_hurried, next_step
from volstore.linux.mounts.mountinfo import MountTable
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.protocol.work import LEAVING, READ

SHOWN = Seen(targets={"a": (MOUNT,)})
AT_PATH = Seen(targets=SHOWN.targets, paths={"a": (MOUNT,)})
STACKED = Seen(targets={"a": (MOUNT, MOUNT)})
RELEASED, LEFT, READER = work(claim(released=True)), work(state=LEAVING), work(claim(mode=READ, path="/data"))


def step(desired, stored, seen, **how):
    found = next_step(desired, stored, seen, PluginFacts(stages=True), **how)
    return f"{found.kind} {found.item}".strip() if isinstance(found, Step) else "wait"


@pytest.mark.parametrize(
    ("desired", "stored", "seen", "expected"),
    [
        (None, record(target()), SHOWN, "wait"),
        (None, record(target(**BOUND)), Seen(), "wait"),
        (None, record(target(GONE)), SHOWN, "wait"),
        (None, record(target(Progress(phase=THERE.phase, doubt=True))), SHOWN, "wait"),
        (None, record(target(Progress(doubt=True))), SHOWN, "unpublish a"),
        (None, record(target()), Seen(), "unpublish a"),
        (None, record(), Seen(), "wait"),
        (work(), record(), Seen(), "wait"),
        (work(claim()), record(target()), SHOWN, "wait"),
        (work(claim(), state=LEAVING), record(target()), Seen(), "wait"),
        (work(claim(mode=READ)), record(target()), SHOWN, "unpublish a"),
        (work(claim(path="/data")), record(target(GOING, **BOUND)), AT_PATH, "hide a"),
        (work(claim(path="/other")), record(target(**BOUND)), AT_PATH, "unbind a"),
        (RELEASED, record(target()), SHOWN, "unpublish a"),
        (RELEASED, record(target()), STACKED, "unstack a"),
        (RELEASED, record(target()), Seen(targets=SHOWN.targets, below={"a": ("/inner",)}), "wait"),
        (RELEASED, record(target(Progress(owed=True))), Seen(below={"a": ("/inner",)}), "wait"),
        (RELEASED, record(target(Progress(owed=True))), Seen(), "tell a"),
        (RELEASED, record(target(**BOUND)), AT_PATH, "unbind a"),
        (RELEASED, record(target(GONE, **BOUND)), Seen(paths=AT_PATH.paths), "unbind a"),
        (RELEASED, record(target(**BOUND)), Seen(paths={"a": (MOUNT, OTHER)}), "wait"),
        (work(claim(released=True, force=True)), record(target()), SHOWN, "clean_up a"),
        (work(claim(released=True), claim("b", force=True)), record(target()), SHOWN, "unpublish a"),
        (LEFT, record(), Seen(), "unstage"),
        (LEFT, record(), SHOWN, "wait"),
        (LEFT, record(), Seen(devices=frozenset("a")), "wait"),
        (LEFT, record(), Seen(foreign=("/unknown",)), "wait"),
        (LEFT, record(stage=Progress(owed=True)), Seen(foreign=("/unknown",)), "wait"),
        (LEFT, record(stage=Progress(owed=True)), Seen(), "tell"),
        (LEFT, record(stage=Progress(phase=UNDOING, force=True)), Seen(), "unstage"),
        (LEFT, record(stage=Progress(phase=UNDOING, force=True, owed=True)), Seen(), "clean_up"),
        (LEFT, record(stage=GONE, disks=(DISK,)), Seen(), "check_free"),
        (LEFT, record(stage=Progress(doubt=True)), Seen(), "wait"),
        (LEFT, record(stage=GONE), Seen(), "forget"),
    ],
)
def test_a_mount_is_removed_only_for_a_reason_and_from_the_top(desired, stored, seen, expected):
    assert step(desired, stored, seen) == expected


@pytest.mark.parametrize("desired", [None, work(claim())])
def test_a_fence_removes_everything_whatever_the_claims_say(desired):
    situations = (record(target()), SHOWN), (record(), Seen()), (record(stage=GONE), Seen())
    assert [step(desired, *each, revoked=True) for each in situations] == ["unpublish a", "unstage", "forget"]


@pytest.mark.parametrize(
    ("desired", "stored", "seen", "expected"),
    [
        (work(claim(), state="attaching"), record(), Seen(), "wait"),
        (work(claim()), record(stage=BEGUN), Seen(), "stage"),
        (work(claim()), record(stage=GOING), Seen(), "unstage"),
        (work(claim()), record(stage_mounts=True), Seen(), "stage"),
        (work(claim()), record(target()), Seen(), "publish a"),
        (work(claim()), record(target(BEGUN)), SHOWN, "publish a"),
        (work(claim()), record(target()), STACKED, "unstack a"),
        (work(claim(path="/data")), record(target(**BOUND)), AT_PATH, "wait"),
        (
            work(claim(path="/data")),
            record(target(**BOUND)),
            Seen(targets={"a": (OTHER,)}, paths=AT_PATH.paths),
            "bind a",
        ),
        (work(claim(path="/data")), record(target(**BOUND | {"sealed": False})), AT_PATH, "seal a"),
        (READER, record(block=True), Seen(), "wait"),
        (READER, record(target(read_only=True, path="/data")), SHOWN, "make_read_only a"),
        (READER, record(target(read_only=True, path="/data")), Seen(targets={"a": (READ_ONLY,)}), "bind a"),
    ],
)
def test_a_user_gets_only_a_mount_that_is_there_and_has_the_claimed_mode(desired, stored, seen, expected):
    assert step(desired, stored, seen) == expected


@pytest.mark.parametrize(
    ("mode", "first", "second", "waits"),
    [
        ("single-node-writer", target(), claim("b"), True),
        ("single-node-writer", target(BEGUN), claim("b"), True),
        ("single-node-writer", target(GOING), claim("b"), True),
        ("single-node-writer", target(GONE), claim("b"), False),
        ("single-node-writer", target(read_only=True), claim("b"), False),
        ("single-node-writer", target(), claim("b", mode=READ), False),
        ("single-node-writer", target(), claim(f"b{HOLD_SUFFIX}"), False),
        ("single-node-single-writer", target(), claim(f"b{HOLD_SUFFIX}"), True),
        ("multi-node-single-writer", target(), claim(f"b{HOLD_SUFFIX}"), True),
        ("multi-node-multi-writer", target(), claim("b"), False),
    ],
)
def test_a_second_writer_waits_until_the_target_of_the_first_is_gone(mode, first, second, waits):
    found = step(work(second, access_mode=mode), record(first), SHOWN, backing_off={"a": "it is busy"})
    assert found == ("wait" if waits else f"publish {second.allocation_id}")


def test_a_forced_unmount_cuts_no_call_short_that_could_mount_late():
    forced = work(claim(released=True, force=True))
    assert [is_hurried(Step(kind), forced, record()) for kind in (STAGE, PUBLISH, UNPUBLISH)] == [False, False, True]
    assert not is_hurried(Step(UNPUBLISH), RELEASED, record(target()))


@pytest.mark.parametrize("read_only", [False, True])
def test_the_plugin_is_told_which_disk_to_mount_and_how(read_only):
    desired = work(
        fs_type="xfs", mount_flags=["sync"], secrets={"s": "1"}, publish_context={"p": "2"}, volume_context={"v": "3"}
    )
    stored, paths = record(target(read_only=read_only)), Paths()
    assert requests.publish(desired, stored, paths, "a", frozenset({"STAGE_UNSTAGE_VOLUME"})) == {
        "volume_id": "disk",
        "readonly": read_only,
        "staging_target_path": paths.staging(stored.key),
        "target_path": paths.target(stored.key, "a"),
        "volume_capability": {
            "mount": {"fs_type": "xfs", "mount_flags": ["sync"]},
            "access_mode": {"mode": "SINGLE_NODE_WRITER"},
        },
        "secrets": {"s": "1"},
        "publish_context": {"p": "2"},
        "volume_context": {"v": "3"},
    }


def test_a_block_device_is_not_asked_for_as_a_file_system_which_the_plugin_would_format():
    assert requests.capability(work(attachment_mode="block-device"), frozenset()).keys() == {"block", "access_mode"}


def test_the_first_seeds_of_the_slow_search_break_no_law():
    for seed in range(30):
        unreliable.run(Random(seed), events=60)


@pytest.mark.parametrize(
    ("mounted", "released", "fenced", "waiting"),
    [
        ("", False, False, "b"),
        ("a", False, False, ""),
        ("ab", False, False, ""),
        ("ab", True, False, "a"),
        ("ab", False, True, "a"),
        ("a", True, False, ""),
    ],
)
def test_an_inner_volume_is_mounted_after_the_outer_one_and_unmounted_before_it(mounted, released, fenced, waiting):
    mounts = {"a": MOUNT, "b": OTHER._replace(point="/data/inner")}
    desired = {id: work(claim(id, path=mount.point, released=released)) for id, mount in mounts.items()}
    records = {id: record(target(id=id, path=mounts[id].point, bound=mounts[id].origin)) for id in mounted}
    nesting, table = Nesting(desired, records, ["a"] * fenced), MountTable(map(mounts.get, mounted))
    assert "".join(item for id in mounts for item in nesting.waits(id, records, table)) == waiting


def test_an_empty_target_is_not_bound_at_the_users_path():
    found = next_step(work(claim(path="/data")), record(target(path="/data")), Seen(), PluginFacts(verifies=False))
    assert "mounted nothing" in found.reasons["a"]
