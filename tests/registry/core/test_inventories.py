"""Standbys that differ from the holder, images that the holder has replaced, and the troubles of containers."""

import pytest

from tests.registry.core.machine import volume
from tests.registry.core.standbys import KEY, finds, health, join, leave, running, states, takes, tell, with_inventories
from tests.registry.health.wording import shown
from volstore.protocol import service_events as events
from volstore.protocol.service_states import MAINTENANCE
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover import demand
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus, UpdateDrain
from volstore.registry.core.nodes.rows import Drain
from volstore.registry.core.standbys.commands import LeaveQueue, MoveVolume
from volstore.registry.core.standbys.inventories import ReportFindings, ReportInventory
from volstore.registry.core.standbys.owner import SetServiceState
from volstore.registry.core.standbys.rows import Findings, Inventory, Standing
from volstore.registry.core.standbys.standing import ReportStanding
from volstore.registry.core.volumes.rows import Topology
from volstore.registry.health.safety import why_no_failover
from volstore.registry.health.services import automatic


def runs(machine, node, version):
    finds(machine, node, used={"app": version}, images={"app": version})


def updated():
    machine = with_inventories("ab", app="1")
    runs(machine, "a", "2")
    return machine


def fails(machine, node):
    tell(machine, node, events.FAILED)
    leave(machine, node)


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (ReportInventory(*KEY, "b", "run", Inventory(images={"app": ""})), "lacks the image app"),
        (ReportInventory(*KEY, "b", "run", Inventory(images={"app": "0"})), "another version of the image app"),
        (ReportInventory(*KEY, "b", "run", Inventory(doubt="Docker doesn't run")), "Docker doesn't run"),
        (ReportStanding(*KEY, "b", "run", Standing(addresses=("192.0.2.1",))), "192.0.2.1, and the holder's is none"),
    ],
)
def test_a_standby_that_differs_is_named_and_still_takes_over(command, words):
    machine = with_inventories("ab", app="1")
    assert health(machine) == {}
    machine.done(command)
    assert words in health(machine)["standby-differs"]
    assert "differs" in why_no_failover(machine.state, KEY)
    fails(machine, "a")
    assert states(machine) == "b:called a:waiting"


def test_an_equal_standby_goes_first_unless_the_owner_chooses_another():
    machine = with_inventories(app="1")
    finds(machine, "b", images={"app": ""})
    assert states(machine) == "a:holding c:waiting b:waiting"
    machine.done(MoveVolume(*KEY, "b"))
    finds(machine, "a", images={"app": "1"})
    leave(machine, "a")
    assert states(machine) == "b:called c:waiting a:waiting"


@pytest.mark.parametrize("own", ["1", "", "built there", None])
def test_a_failure_after_an_update_starts_the_holder_again(own):
    machine = updated()
    machine.done(join("b", run="next"))
    if own is not None:
        finds(machine, "b", run="next", images={"app": own})
    fails(machine, "a")
    assert states(machine) == "b:waiting a:called"
    machine.done(LeaveQueue(*KEY, "a", "run"))
    assert states(machine) == "b:waiting"
    finds(machine, "b", run="next", images={"app": "2"})
    assert states(machine) == "b:called"


def test_neither_a_move_nor_a_drain_goes_back_to_a_replaced_image():
    machine = updated()
    for command in (MoveVolume(*KEY, "b"), UpdateDrain("a", Drain())):
        assert "that the holder has replaced" in machine.do(command).text
    assert list(health(machine)) == ["standby-differs"]
    runs(machine, "a", "1")
    assert health(machine) == {}
    machine.done(MoveVolume(*KEY, "b"))


def test_a_dead_holder_is_followed_by_any_version_and_is_welcome_back():
    machine = updated()
    machine.done(SetNodeStatus("a", "down"))
    assert demand.is_wanted(machine.state, "a")
    machine = machine.restored()
    machine.done(LeaveQueue(*KEY, "a", "run"))
    leave(machine, "a")  # The claim ends while the node is down, as it does at the takeover of a replicated volume.
    assert states(machine) == "b:called"
    takes(machine, "b")
    runs(machine, "b", "1")
    machine.done(SetNodeStatus("a", "ready"))
    machine.done(join("a"))
    finds(machine, "a", images={"app": "2"})
    fails(machine, "b")
    assert states(machine) == "a:called b:waiting"


@pytest.mark.parametrize("cure", ["fence", "update"])
def test_an_orderly_reboot_of_an_updated_holder_gives_the_earlier_version_no_turn(cure):
    machine = updated()
    leave(machine, "a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine = machine.restored()
    machine.done(SetNodeStatus("a", "down"))
    assert (states(machine), demand.is_wanted(machine.state, "a")) == ("b:waiting", False)
    assert "volstore node fence -- a" in health(machine)["standbys-blocked"]
    if cure == "fence":
        machine.done(FenceNode("a", True))
    else:
        finds(machine, "b", images={"app": "2"})
    assert states(machine) == "b:called"


def test_an_update_by_a_move_counts_too():
    machine = with_inventories("ab", app="1")
    finds(machine, "b", images={"app": "2"})
    leave(machine, "a")
    takes(machine, "b")
    runs(machine, "b", "2")
    fails(machine, "b")
    assert states(machine) == "a:waiting b:called"


def test_a_service_that_has_given_up_containers_forgets_its_images():
    machine = updated()
    finds(machine, "a")
    tell(machine, "a", events.WELL)
    assert health(machine) == {}


def test_the_troubles_of_containers_are_named():
    machine = with_inventories()
    machine.register(volume("w", external_id="w", topologies=(Topology({"rack": "1"}),)))
    finds(machine, "a", crashing="web keeps crashing", left_behind=("/uploads",), volumes=("w",))
    found = health(machine)
    assert "web keeps crashing" in found["service-failing"]
    assert "/uploads" in found["unsafe-layout"]
    assert "couldn't mount volume w" in found["standby-differs"]


@pytest.mark.parametrize("found", [{"used": {"a": "x" * 251}}, {"left_behind": ("x",) * 17}, {"doubt": "x" * 251}])
def test_an_inventory_is_bounded(found):
    assert with_inventories().do(ReportInventory(*KEY, "a", "run", Inventory(**found))).status == 400


@pytest.mark.parametrize(
    "trouble", [ReportStanding(*KEY, "a", "run", Standing(obstacle="it has no link")), UpdateDrain("a", Drain())]
)
def test_an_obstacle_on_a_living_holder_gives_the_earlier_version_no_turn(trouble):
    machine = updated()
    fails(machine, "a")
    machine.done(trouble)
    assert states(machine) == "b:waiting a:waiting"
    assert "that the holder has replaced" in health(machine)["standbys-blocked"]
    finds(machine, "b", images={"app": "2"})
    assert states(machine) == "b:called a:waiting"


def test_a_standby_whose_containers_would_do_without_a_volume_never_starts():
    machine = with_inventories("ab", app="1")
    finds(machine, "a", used={"app": "1"}, mounts={"db:/data": "v/db"})
    assert health(machine) == {}
    finds(machine, "b", mounts={"db": "", "db:/data": "v/other"})
    assert "doesn't mount v/db at db:/data" in health(machine)["standby-differs"]
    finds(machine, "b", mounts={"db": "", "db:/data": "v2"})
    assert "wouldn't mount volume v" in health(machine)["no-standby"]
    leave(machine, "a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine.done(SetNodeStatus("a", "down"))
    assert states(machine) == "b:waiting"
    finds(machine, "b", mounts={"db": "", "db:/data": "v/db"})
    assert states(machine) == "b:called"


@pytest.mark.parametrize(("volumes", "kinds"), [((), ["no-standby"]), (("w",), [])])
def test_a_volume_that_moves_with_a_project_needs_no_standby_of_its_own(volumes, kinds):
    machine, key = with_inventories(), ("default", "w")
    machine.register(volume("w", external_id="w"))
    machine.done(SetFailover(*key, "automatic"))
    machine.done(ClaimVolume(*key, "a", WRITE))
    finds(machine, "a", volumes=volumes)
    assert [each.kind for each in automatic.of_some(machine.state, [key], machine.state.stamp + 10**11)] == kinds


def test_a_run_that_has_just_joined_gets_no_updated_data_before_it_names_its_images():
    machine = updated()
    leave(machine, "a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine.done(join("b", run="next"))
    assert states(machine) == "b:waiting"


def test_a_standby_that_has_not_named_its_images_is_not_ready_and_an_earlier_run_can_not_name_them():
    machine = updated()
    machine.done(join("b", run="next"))
    finds(machine, "b", run="run", images={"app": "2"})
    assert "differs" in why_no_failover(machine.state, KEY)


@pytest.mark.parametrize(("own", "may_move"), [("", False), ("1", False), ("2", True), ("3", True)])
def test_updated_data_moves_only_to_the_same_version_or_to_one_that_may_be_newer(own, may_move):
    machine = updated()
    finds(machine, "a", images={"app": "2"})  # The holder's containers are down for a moment.
    finds(machine, "b", images={"app": own})
    assert (machine.do(MoveVolume(*KEY, "b")).status == 200) == may_move


def test_an_update_is_remembered_while_no_host_runs_the_service():
    machine = updated()
    machine.done(SetFailover(*KEY, "manual"))
    leave(machine, "a")
    for node in "ab":
        machine.done(LeaveQueue(*KEY, node, "run"))
    machine.done(join("b"))
    finds(machine, "b", images={"app": "1"})
    assert states(machine) == "b:waiting"
    machine.done(FenceNode("a", True, force=True))
    assert states(machine) == "b:called"


@pytest.mark.parametrize(("node", "used"), [("a", {}), ("c", {"app": "1"})])
def test_only_the_holders_running_containers_say_which_volumes_a_standby_must_mount(node, used):
    machine = with_inventories(app="1")
    finds(machine, "a", used={"app": "1"}, mounts={"db:/data": "v/db"})
    finds(machine, node, used=used)
    finds(machine, "b", mounts={"db": ""})
    assert "wouldn't mount volume v" in machine.state.standbys.get(*KEY, "b").obstacle


def checks(machine, node, inventory=None, **findings):
    machine.done(ReportFindings(*KEY, node, "run", inventory or Inventory(), Findings(**findings)))


@pytest.mark.parametrize("would_delete", [True, False])
@pytest.mark.parametrize("command", [MoveVolume(*KEY, "b"), UpdateDrain("a", Drain())])
def test_data_beside_the_volume_is_a_problem_and_no_planned_move_deletes_it(command, would_delete):
    machine = with_inventories("ab")
    checks(machine, "a", misplaced="a local volume hides /data", would_delete=would_delete)
    machine = machine.restored()
    assert "hides /data" in health(machine)["data-misplaced"]
    assert why_no_failover(machine.state, KEY) == "its data isn't on its volume"
    if would_delete:
        assert "would delete data: a local volume hides /data" in machine.do(command).text
        checks(machine, "a")
        assert health(machine) == {}
    machine.done(command)


@pytest.mark.parametrize(
    ("findings", "kinds"),
    [
        ({"command": "2"}, ["standby-differs"]),
        ({"command": "2", "may_differ": True}, ["untried-standby"]),
        ({"command": "1"}, ["untried-standby"]),
        ({}, []),
    ],
)
def test_a_standby_is_compared_by_its_whole_command(findings, kinds):
    machine = with_inventories("ab")
    checks(machine, "a", command="1", has_served=True)
    checks(machine, "b", **findings)
    assert list(health(machine)) == kinds


def test_a_standby_is_tried_once_it_has_served_with_its_present_command():
    machine = with_inventories("ab")
    checks(machine, "a", command="1", has_served=True)
    machine.done(MoveVolume(*KEY, "b"))
    checks(machine, "a", command="1")
    leave(machine, "a")
    takes(machine, "b")
    checks(machine, "b", command="1", has_served=True)
    assert health(machine.restored()) == {}
    checks(machine, "b", command="2", has_served=True)
    checks(machine, "a", command="2")
    assert "volstore service move -- v " in health(machine)["untried-standby"]


def test_the_first_id_of_an_images_content_stays():
    machine = with_inventories("ab")
    checks(machine, "a", contents={"one": "a1"})
    checks(machine, "b", contents={"one": "b1", "two": "b2"})
    assert machine.restored().state.standbys.service(KEY).contents == {"one": "a1", "two": "b2"}


def test_a_service_that_works_again_after_a_crash_may_move_to_a_version_that_may_be_newer():
    machine = updated()
    finds(machine, "b", images={"app": "3"})
    fails(machine, "a")
    takes(machine, "a")
    assert machine.do(MoveVolume(*KEY, "b")).status == 409
    checks(machine, "a", Inventory(used={"app": "2"}), has_served=True)
    machine.done(MoveVolume(*KEY, "b"))
    leave(machine, "a")
    assert states(machine) == "b:called a:waiting"


def test_a_run_that_has_just_joined_is_not_taken_for_an_old_release():
    refusal = shown(running(queued="ab"), SetServiceState(*KEY, MAINTENANCE))
    assert refusal.endswith("hasn't said that it obeys a maintenance: repeat this in a moment")
    machine = running(queued="ab")
    finds(machine, "a", images={"app": "1"}, used={"app": "1"})
    runs(machine, "a", "2")
    assert "whether it has the holder's updated images. To go back" in health(machine)["standby-differs"]
