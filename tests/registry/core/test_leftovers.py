"""What a service remembers of its hosts' remarks, and what its owner can accept."""

import pytest

from tests.registry.core.standbys import KEY, health, leave, running, takes, tell, with_inventories
from volstore.protocol import service_events as events
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.standbys.commands import LeaveQueue, MoveVolume
from volstore.registry.core.standbys.inventories import ReportFindings, ReportRemarks
from volstore.registry.core.standbys.owner import AcceptServiceData, SetServiceState
from volstore.registry.core.standbys.rows import Findings, Inventory, Remarks
from volstore.registry.core.store.levels import LEVEL

MISPLACED = Findings(misplaced="beside", would_delete=True)
USED = Inventory(used={"app": "1"}, mounts={":/data": "v"})


def remarks(machine, node, findings=None, inventory=None, **fields):
    machine.done(ReportRemarks(*KEY, node, "run", inventory or Inventory(), findings or Findings(), Remarks(**fields)))


def as_0_6_0(machine, node, inventory=None, **findings):
    machine.done(ReportFindings(*KEY, node, "run", inventory or Inventory(), Findings(**findings)))


def service(machine):
    return machine.restored().state.standbys.service(KEY)


@pytest.mark.parametrize(
    ("held", "own", "may_differ", "differs"),
    [
        ("1", "1", False, False),
        ("1", "2", False, True),
        ("1", "2", True, False),
        ("1", None, False, False),
        (None, "1", False, False),
    ],
)
def test_scripts_are_compared_unless_a_unit_of_0_6_0_says_nothing_about_them(held, own, may_differ, differs):
    machine = with_inventories("ab")
    for node, scripts in (("a", held), ("b", own)):
        if scripts is None:
            as_0_6_0(machine, node, command="1")
        else:
            remarks(machine, node, Findings(command="1", may_differ=may_differ), scripts=scripts)
    assert ("standby-differs" in health(machine)) is differs


def test_the_declarations_are_those_of_the_holder_whose_mounts_are_remembered():
    machine = with_inventories("ab")
    as_0_6_0(machine, "a", USED, command="old")
    assert service(machine).declared == ("old", "")
    remarks(machine, "a", Findings(command="1"), USED, scripts="s")
    remarks(machine, "b", Findings(command="2"), USED, scripts="t")
    remarks(machine, "a", Findings(command="3"), scripts="u")
    assert service(machine).declared == ("1", "s")


def test_a_node_agent_of_0_6_0_can_report_for_a_run_that_has_made_remarks():
    machine = with_inventories("ab")
    remarks(machine, "a", scripts="s")
    as_0_6_0(machine, "a", misplaced="beside")
    assert "beside" in health(machine)["data-misplaced"]


def test_health_names_the_volume_with_misplaced_data_until_the_owner_accepts_that():
    machine = with_inventories("ab")
    remarks(machine, "a", Findings(misplaced="in the docker volume 12"), finding="/pg", lies_in="docker volume 12")
    assert list(health(machine)) == ["data-misplaced"]
    remarks(machine, "a")
    machine.done(SetServiceState(*KEY, "stopped"))
    assert "in the docker volume 12 on node" in health(machine)["data-stranded"]
    machine.done(SetServiceState(*KEY, "running"))
    machine.done(SetFailover(*KEY, "manual"))
    for node in "ab":
        machine.done(LeaveQueue(*KEY, node, "run"))
    assert "volstore service accept -- v" in health(machine.restored())["data-stranded"]
    machine.done(AcceptServiceData(*KEY))
    assert health(machine) == {}


def test_health_names_the_image_that_the_holder_has_saved_beside_its_misplaced_data():
    machine = with_inventories("ab")
    remarks(machine, "a", MISPLACED, finding="layer /db", lies_in="docker image volstore-kept:db-1")
    assert "in the docker image volstore-kept:db-1 on node" in health(machine)["data-stranded"]


def test_the_first_volumes_with_misplaced_data_are_not_pushed_out_by_later_ones():
    machine = with_inventories("ab")
    for number in range(40):
        remarks(machine, "a", lies_in=f"volume {number}")
    assert [each.name for each in service(machine).stranded] == [f"volume {number}" for number in range(16)]


def test_an_accepted_finding_is_told_to_the_hosts_and_strands_nothing():
    machine = with_inventories("ab")
    remarks(machine, "a", MISPLACED, finding="unnamed /cache", lies_in="docker volume 12")
    assert "volstore service accept -- v" in machine.do(MoveVolume(*KEY, "b")).text
    machine.done(AcceptServiceData(*KEY))
    remarks(machine, "a", MISPLACED, finding="unnamed /cache", lies_in="docker volume 12", is_settled=True)
    remarks(machine, "a")
    assert (service(machine).accepted, health(machine)) == (("unnamed /cache",), {})


def test_a_unit_of_0_6_0_would_ignore_an_acceptance():
    machine = with_inventories("ab")
    as_0_6_0(machine, "a", misplaced="beside", would_delete=True)
    assert "accept" not in machine.do(MoveVolume(*KEY, "b")).text + health(machine)["data-misplaced"]
    assert "too old" in machine.do(AcceptServiceData(*KEY)).text


def test_empty_volumes_are_a_problem_that_refuses_nothing_and_can_be_accepted_only_while_it_is_shown():
    machine = with_inventories("ab")
    machine.done(AcceptServiceData(*KEY))
    remarks(machine, "a", is_empty=True)
    assert list(health(machine)) == ["volume-empty"]
    machine.restored().done(MoveVolume(*KEY, "b"))
    machine.done(AcceptServiceData(*KEY))
    assert health(machine) == {}


def test_only_what_health_shows_is_accepted():
    machine = with_inventories("ab")
    remarks(machine, "a", MISPLACED, finding="unnamed /pg", is_empty=True)
    for desired, accepted in (("maintenance", ()), ("running", ("unnamed /pg",))):
        machine.done(SetServiceState(*KEY, desired))
        machine.done(AcceptServiceData(*KEY))
        assert service(machine).accepted == accepted


def test_a_container_without_its_restart_policy_is_a_notice_for_a_week():
    machine = with_inventories("ab")
    remarks(machine, "b", disarmed=("dump",))
    remarks(machine, "b")
    assert "dump on node" in health(machine, 6 * 86400)["container-disarmed"]
    assert health(machine, 8 * 86400) == {}


@pytest.mark.parametrize(
    ("level", "works", "is_untried"), [(LEVEL, True, False), (LEVEL, False, True), (13, False, False)]
)
def test_a_failed_start_ends_that_a_host_has_served(level, works, is_untried):
    machine = running(queued="ab", level=level)
    for node, other, serves in (("a", "b", True), ("b", "a", True), ("a", "b", works)):
        as_0_6_0(machine, node, command="1", has_served=serves)
        as_0_6_0(machine, node, command="1")
        tell(machine, node, events.FAILED)
        leave(machine, node)
        takes(machine, other)
    assert ("untried-standby" in health(machine)) is is_untried


@pytest.mark.parametrize("fields", [{"disarmed": ("x",) * 17}, {"lies_in": "x" * 251}, {"disarmed": ("x" * 251,)}])
def test_remarks_are_limited(fields):
    report = ReportRemarks(*KEY, "a", "run", Inventory(), Findings(), Remarks(**fields))
    assert with_inventories("ab").do(report).status == 400
