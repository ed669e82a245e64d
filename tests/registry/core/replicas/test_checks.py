"""The servers keep the copies' marks, have one disk compared at a time, and name the cure for what the hosts find."""

import random
import re
import subprocess

import pytest

from tests.registry.core.replicas.checking import found, runs_after, told
from tests.registry.core.replicas.cluster import DISK, KEY, ask, create, held, pair, refusal, request, sees, shown
from volstore.hosts.plugins.lvm.devices import device_of
from volstore.hosts.plugins.replicated.naming import names_of
from volstore.protocol.copy_checks import BadArea
from volstore.protocol.replicas import ALONE, DETACHED, IN_STEP, LET_GO, PARTED, RESYNC, TAKE_OVER, WENT_BACK
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.check_rows import Check
from volstore.registry.core.replicas.checks import CompareCopies, ReportChecks
from volstore.registry.core.replicas.commands import AskAboutCopy, ReplaceCopy, UseCopy
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.health.replicas import check_problems, problems

BAD = BadArea("/dev/mapper/a b", 131072, 65536)


def health(machine):
    state = machine.state
    return "\n".join(one.text for one in (*problems.of_all(state, state.stamp), *check_problems.of_all(state)))


def compare(machine, **result):
    machine.done(CompareCopies(*DISK))
    found(machine, "ab", read=told(machine).comparison)
    found(machine, "a", ended=told(machine).comparison, **result)


def part(machine):
    ask(machine, "a", ALONE, PARTED)
    for node in "ab":
        sees(machine, node, disk="UpToDate")


@pytest.fixture
def machine():
    machine = held()
    found(machine, "ab")
    for node in "ab":
        sees(machine, node, connected=True, disk="UpToDate")
    return machine


def test_a_mark_never_falls_and_only_its_own_host_raises_it(machine):
    for mark in (9, 3):
        found(machine, "a", mark=mark)
    machine.done(ReportChecks("b", (Check(copy_id=pair(machine).sides("a")[0].id, mark=99),)))
    assert [told(machine.restored(), node).mark for node in "ab"] == [9, 0]


def test_a_copy_that_went_back_can_only_be_overwritten(machine):
    ask(machine, "b", DETACHED)
    ask(machine, "a", LET_GO, WENT_BACK)
    for name in (RESYNC, TAKE_OVER, IN_STEP):
        refusal(machine, request(machine, "a", name))
    assert "isn't current" in refusal(machine, ReplaceCopy(*DISK, "a", "c"))
    ask(machine, "b", RESYNC)
    assert shown(machine) == "a:unproven b:current"


@pytest.mark.parametrize("is_partly_written", [False, True])
def test_a_person_chooses_if_the_only_current_copy_went_back(machine, is_partly_written):
    part(machine)
    if is_partly_written:
        ask(machine, "a", RESYNC)
        sees(machine, "b", disk="Inconsistent")
        sees(machine, "a", disk="UpToDate", connected=True)
    ask(machine, "a", LET_GO, WENT_BACK)
    assert "went back in time" in health(machine)
    assert [f"`volstore volume copy use -- v {node}`" in health(machine) for node in "ab"] == [
        True,
        not is_partly_written,
    ]
    for node in "ab":
        refusal(machine, ReplaceCopy(*DISK, node, "c"))
    machine.done(UseCopy(*DISK, "a", pair(machine).epoch))
    assert shown(machine) == "a:current b:behind"


@pytest.mark.parametrize(("failure", "days"), [("", 30), ("no log", 1)])
def test_the_next_comparison_comes_after_a_month_or_a_day_after_a_failure(machine, failure, days):
    assert not told(machine).comparison
    compare(machine, failure=failure)
    assert ("couldn't be compared: no log" in health(machine)) == bool(failure)
    assert [runs_after(machine, days - 1), runs_after(machine, 1)] == [False, True]


def test_one_disk_is_compared_at_a_time_and_only_after_both_copies_were_read(machine):
    second = create(machine, "w", on="a,c")
    for node in "ac":
        now = machine.state.replicas.get(second.key).pair
        machine.done(AskAboutCopy(*second.key, node, now.sides(node)[0].id, now.epoch, IN_STEP))
    found(machine, "ac")
    for disk in (DISK, second.key):
        machine.done(CompareCopies(*disk))
    for node, verifiers in (("a", 0), ("b", 1)):
        found(machine, node, read=told(machine).comparison)
        assert sum(told(machine, one).verify for one in "ab") == verifiers
    assert not told(machine, disk=second.key).comparison
    machine.done(SetNodeStatus("b", "down"))
    found(machine, "a")
    assert (told(machine).comparison, told(machine, disk=second.key).comparison) == (0, machine.state.index)
    machine.state.replicas.remove(second.key)
    assert [row.key for row in machine.state.replicas.checks] == [DISK]


def test_a_difference_stays_until_a_person_has_renewed_a_copy(machine):
    compare(machine, differing=8192)
    found(machine, "ab")
    assert "To keep the data of a, run `volstore volume copy replace -- v b b`" in health(machine)
    assert "`volstore service move -- v b`, and then run `volstore volume copy replace -- v a a`" in health(machine)
    machine.done(ReplaceCopy(*DISK, "b", "b"))
    part(machine)
    assert "differ" not in health(machine)


def test_data_is_given_up_only_if_no_other_copy_has_it(machine):
    found(machine, "a", bad_area=BAD)
    assert "copy replace -- v a a" in health(machine)
    for command in (ReplaceCopy(*DISK, "b", "b"), CompareCopies(*DISK)):
        assert "can't be read" in refusal(machine, command)
    found(machine, "b", bad_area=BAD)
    assert (health(machine).count("blkdiscard"), health(machine).count("Cure the other copy first")) == (1, 1)
    found(machine, "b")
    part(machine)
    assert "blkdiscard" not in health(machine)
    found(machine, "a", bad_area=BAD, disk_failed=True)
    assert "`blkdiscard --force --offset=131072 --length=65536 -- '/dev/mapper/a b'` on a" in health(machine)


def test_the_cure_for_a_bad_sector_first_saves_that_part_from_the_other_copy(machine, tmp_path):
    part(machine)
    found(machine, "a", bad_area=BAD, disk_failed=True)
    saving, zeroing = re.findall(r"`((?:dd|blkdiscard) [^`]+)` on (\w)", health(machine))
    assert (saving[1], zeroing[1], "perhaps in an older state" in health(machine)) == ("b", "a", True)
    data = random.Random(0).randbytes(2**18)
    for copy_id, content in ((pair(machine).sides("b")[0].id, data), ("a replaced copy", bytes(2**18))):
        for name in names_of("v_0123456789abcdef", copy_id):
            (tmp_path / device_of("vg-0", name).name).write_bytes(content)
    # A temporary folder may not allow direct reads.
    typed = saving[0].replace("/dev/mapper/", "").replace("/root/", "").replace("direct,", "")
    subprocess.run(["sh", "-c", typed], cwd=tmp_path, check=True, capture_output=True)
    assert [file.read_bytes() for file in tmp_path.glob("volstore-*")] == [data[BAD.offset :][: BAD.length]]
    machine.done(SetNodeStatus("b", "down"))
    assert "`dd " not in health(machine)


@pytest.mark.parametrize(
    ("source", "target", "words"),
    [
        ({}, {}, "the link between a and b broke"),
        ({"stalled": True}, {}, "stopped advancing"),
        ({"disk_failed": True}, {}, "the disk of a gave errors"),
        ({}, {"disk_failed": True}, "the disk of b gave errors"),
    ],
)
def test_health_names_the_cause_of_a_failed_resync_in_the_pause_and_in_the_next_try(machine, source, target, words):
    part(machine)
    found(machine, "a", failed_resyncs=2, **source)
    found(machine, "b", **target)
    assert (words in health(machine), "TCP" in health(machine)) == (True, False)
    sees(machine, "a", connected=True, disk="UpToDate")
    sees(machine, "b", connected=True, disk="Inconsistent", percent=3)
    assert words in health(machine)


@pytest.mark.parametrize(("old", "kept"), ["ab", "ba"])
@pytest.mark.parametrize("has_booted", [False, True])
def test_a_person_discards_the_copy_of_a_restored_host_before_that_host_starts(machine, old, kept, has_booted):
    restored = pair(machine).sides(old)[0]
    machine.done(SetNodeStatus(old, "down"))
    if has_booted:
        ask(machine, kept, LET_GO, DETACHED)
    machine.done(FenceNode(old, on=True))
    machine.done(UseCopy(*DISK, kept, pair(machine).epoch))
    new, other = pair(machine).sides(old)
    assert (new.id != restored.id, new.state, other.state) == (True, "behind", "current")


@pytest.mark.parametrize("source", [{"failed_resyncs": 1}, {"disk_failed": True, "bad_area": BAD}])
def test_a_standby_does_not_blame_the_port_while_a_resync_is_held_back(machine, source):
    machine.done(JoinQueue(*KEY, "b", "boot", "run"))
    part(machine)
    for report, words in ((source, "operator health says why"), ({}, "tries the tunnel")):
        found(machine, "a", **report)
        assert words in machine.state.standbys.get(*KEY, "b").obstacle


@pytest.mark.parametrize("was_asked_for", [False, True])
def test_a_monthly_comparison_that_loses_a_copy_rests_for_a_day(machine, was_asked_for):
    compare(machine)
    assert runs_after(machine, 31)
    if was_asked_for:
        machine.done(CompareCopies(*DISK))
    for status in ("down", "ready"):
        machine.done(SetNodeStatus("b", status))
        found(machine, "a")
    assert [runs_after(machine, 0), runs_after(machine, 1)] == [was_asked_for, True]


def test_a_comparison_that_ends_without_the_other_copy_clears_no_difference(machine):
    compare(machine, differing=8192)
    machine.done(CompareCopies(*DISK))
    running = told(machine).comparison
    ask(machine, "a", ALONE)
    found(machine, "a", ended=running)
    assert "differ" in health(machine)
