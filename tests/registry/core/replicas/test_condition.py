"""A copy is shown as current only if the log and both hosts agree."""

import pytest

from tests.registry.core.replicas.cluster import DISK, ask, sees
from tests.registry.core.replicas.troubles import healthy, split_brain
from volstore.protocol.replicas import (
    ALONE,
    DISK_FAILED,
    LET_GO,
    NEEDS_RESET,
    PARTED,
    RESYNC,
    SPLIT_BRAIN,
    STUCK,
    UNLISTED,
    WENT_BACK,
)
from volstore.registry.core.replicas.condition import CAUSES, conditions
from volstore.registry.health.replicas.reasons import REASONS, reason_of
from volstore.registry.health.safety import has_two_copies


def shown(machine):
    found = conditions(machine.state, machine.state.replicas.get(DISK))
    return [(copy.state, copy.cause, copy.is_good) for copy in found]


@pytest.mark.parametrize(
    ("requests", "report", "condition"),
    [
        ((), {}, ("current", "", True)),
        ((), {"frozen": True}, ("current", "frozen", True)),
        ((), {"fault": "of a later release"}, ("current", STUCK, True)),
        ((), {"connected": False}, ("away", "unconnected", True)),
        ((), {"connected": False, "fault": STUCK}, ("away", STUCK, True)),
        ((), {"disk": "Inconsistent"}, ("catching-up", "", False)),
        ((), {"disk": "Consistent"}, ("catching-up", "", False)),
        ((), {"disk": "Outdated"}, ("catching-up", "", False)),
        ((), {"disk": "Diskless"}, ("away", "starting", False)),
        ((), {"fault": UNLISTED}, ("away", "starting", False)),
        ((), {"fault": DISK_FAILED}, ("away", DISK_FAILED, False)),
        ((), {"fault": NEEDS_RESET}, ("away", NEEDS_RESET, False)),
        ((ALONE, PARTED), {}, ("catching-up", "", False)),
        ((ALONE, PARTED), {"fault": STUCK}, ("away", STUCK, False)),
    ],
)
def test_the_copy_beside_the_holder(requests, report, condition):
    machine = healthy()
    ask(machine, "a", *requests)
    sees(machine, "b", **{"connected": True, "disk": "UpToDate", **report})
    assert shown(machine) == [("current", "", True), condition]
    assert has_two_copies(machine.state, machine.volume("v")) == (condition[0] == "current")


def test_neither_copy_is_good_once_one_host_has_seen_a_split_brain():
    assert shown(split_brain()) == [("away", SPLIT_BRAIN, False)] * 2


@pytest.mark.parametrize(("requests", "disk"), [((), "UpToDate"), ((RESYNC,), "Inconsistent")])
def test_no_copy_is_catching_up_once_the_only_current_copy_went_back(requests, disk):
    machine = healthy()
    ask(machine, "a", ALONE, PARTED, *requests, LET_GO, WENT_BACK)
    sees(machine, "b", connected=True, disk=disk)
    assert shown(machine) == [("away", "old", False)] * 2


@pytest.mark.parametrize(("words", "ending"), [(50, "`lvchange -an vg0/pool && lvconvert vg0/pool`)"), (56, "run …)")])
def test_a_command_in_a_long_reason_is_whole_or_left_out(words, ending):
    machine = healthy()
    sees(machine, "b", fault=DISK_FAILED, detail=f"{'word ' * words}run `lvchange -an vg0/pool && lvconvert vg0/pool`")
    assert reason_of(conditions(machine.state, machine.state.replicas.get(DISK))[1]).endswith(ending)


def test_each_cause_has_words():
    assert tuple(REASONS) == CAUSES
