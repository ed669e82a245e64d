"""An owner stops a service, keeps it in maintenance, or takes a volume from it."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.failover import backup, restore
from tests.registry.core.machine import allocation, volume
from tests.registry.core.replicas import cluster as replicas
from tests.registry.core.standbys import (
    KEY,
    claim,
    finds,
    fleet,
    health,
    join,
    leave,
    running,
    service,
    states,
    tell,
    with_inventories,
)
from volstore.protocol import service_events as events
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.registry.api.events.summaries import change_words
from volstore.registry.api.services import service_view
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.failover import demand
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.kept.bin import delete_volume
from volstore.registry.core.nodes.commands import SetNodeStatus, UpdateDrain
from volstore.registry.core.nodes.rows import Drain
from volstore.registry.core.standbys.commands import JoinQueueAsJob, JoinQueueWithOthers, LeaveQueue, MoveVolume
from volstore.registry.core.standbys.owner import ForgetServiceVolume, SetServiceState
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.health.replicas.cures import fence_frees
from volstore.registry.health.safety import why_no_failover
from volstore.registry.health.services.problems import without_failover

START, STOP, MAINTAIN = (SetServiceState(*KEY, name) for name in ("running", "stopped", "maintenance"))


def view(machine):
    return service_view(machine.state, (), KEY)


def hold(machine, node, **more):
    machine.done(PutAllocationsAnywhere((allocation(node + HOLD_SUFFIX, node_id=node, **more),)))
    return machine.do(claim(node + HOLD_SUFFIX))


def test_a_stopped_service_is_no_problem_and_starts_where_it_was_with_its_failover():
    machine = with_inventories()
    machine.done(STOP)
    assert (machine.volume("v").write_claims, view(machine).state) == ({}, "stopping")
    report(machine, "a")
    assert (states(machine), view(machine).state) == ("b:waiting c:waiting a:waiting", "stopped")
    assert health(machine, 86400) == {}
    machine.done(START)
    assert states(machine) == "a:called b:waiting c:waiting"
    told = [change_words(change) for change in machine.state.recorder.table.changes(KEY)]
    assert (told[-3].endswith("(its service was stopped)"), told[-1]) == (True, "its service was started")
    machine.done(claim("a"))
    assert demand.is_wanted(machine.state, "a")


def test_a_stop_outlasts_the_queue_a_snapshot_and_a_restore():
    machine = with_inventories("a")
    machine.done(SetFailover(*KEY, "manual"))
    earlier = backup(machine)
    machine.done(STOP)
    report(machine, "a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    restore(machine, earlier)
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    machine = machine.restored()
    machine.done(join("b"))
    assert states(machine) == "b:waiting"


def test_only_a_backup_or_a_mount_by_hand_gets_a_stopped_volume():
    machine = with_inventories()
    leave(machine, "a")
    machine.done(STOP)
    assert "volstore service start -- v" in hold(machine, "b").text
    assert hold(machine.restored(), "c", desired_status="stop").status == 200
    machine.done(claim("d"))
    machine.done(STOP)
    assert (list(machine.volume("v").write_claims), view(machine).state) == (["d"], "stopped")


def test_a_stop_also_ends_a_run_that_has_restarted_in_place():
    machine = with_inventories()
    assert hold(machine, "a").status == 200
    machine.done(join("a", run="next"))
    machine.done(STOP)
    assert machine.volume("v").write_claims == {}


def test_a_maintenance_waits_for_its_host_and_reminds_its_owner():
    machine = with_inventories()
    machine.done(MAINTAIN)
    assert "hasn't confirmed" in view(machine).waits_for
    finds(machine, "a", state="maintenance", crashing="web")
    assert (view(machine).state, view(machine).waits_for) == ("maintenance", "")
    assert (list(health(machine)), why_no_failover(machine.state, KEY)) == (["maintenance"], "it is in maintenance")
    assert "service start -- v" in health(machine, 4 * 3600)["long-maintenance"]
    for command in (MoveVolume(*KEY, "b"), UpdateDrain("a", Drain())):
        assert "service start -- v" in machine.do(command).text
    machine.done(UpdateDrain("c", Drain()))


def test_only_the_same_host_goes_on_with_a_maintenance():
    machine = with_inventories()
    machine.done(MAINTAIN)
    leave(machine, "a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    assert (states(machine), hold(machine, "b").status) == ("b:waiting c:waiting", 409)
    machine.done(join("a", run="next"))
    assert states(machine) == "b:waiting c:waiting a:called"


@pytest.mark.parametrize("command", [STOP, MAINTAIN])
def test_no_host_is_switched_off_for_it_and_a_fence_by_hand_starts_no_standby(command):
    machine = with_inventories()
    machine.done(command)
    tell(machine, "a", events.STUCK)
    tell(machine, "b", events.REACHES, sickness=service(machine).sickness.index)
    machine.done(SetNodeStatus("a", "down"))
    assert (demand.is_wanted(machine.state, "a"), demand.sickness(machine.state, "a")) == (False, "")
    assert view(machine).state == ("stopping" if command is STOP else "down")
    machine.done(FenceNode("a", True))
    assert "called" not in states(machine)
    machine.done(START)
    assert "b:called" in states(machine)


@pytest.mark.parametrize("command", [STOP, MAINTAIN])
def test_the_other_copy_takes_over_only_after_the_start(command):
    machine = replicas.held(standby=False)
    for node in "ab":
        machine.done(join(node))
        finds(machine, node)
        replicas.sees(machine, node, disk="UpToDate")
    machine.done(command)
    machine.done(SetNodeStatus("a", "down"))
    assert ("b" in replicas.wanted(machine), fence_frees(machine.state, KEY, "a")) == (False, True)
    machine.done(START)
    assert "b" in replicas.wanted(machine)


def test_one_manual_volume_among_replicated_volumes_is_named():
    machine = replicas.held(standby=False)
    replicas.create(machine, "w", on="a,b")
    machine.done(SetFailover("default", "w", "manual"))
    machine.done(unit("a", "vw"))
    assert [notice.volume_id for notice in without_failover(machine.state, [KEY])] == ["w"]
    assert view(machine).failover == "manual"


def test_refusals_name_their_causes_and_an_earlier_release_can_only_be_stopped():
    machine = running()
    assert "upgrade volstore there" in machine.do(MAINTAIN).text
    assert "one of: running" in machine.do(SetServiceState(*KEY, "paused")).text
    assert machine.do(SetServiceState("default", "other", "stopped")).status == 404
    assert "no such host" in fleet().do(MAINTAIN).text
    machine.done(STOP)


def test_the_advice_for_a_service_without_hosts_keeps_its_failover():
    machine = with_inventories("a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    leave(machine, "a")
    assert "stay off: volstore service stop -- v" in health(machine, 30)["service-down"]
    machine.done(STOP)
    assert (health(machine, 30), view(machine).failover) == ({}, "automatic")


def unit(node, volumes):
    return JoinQueueWithOthers("default", volumes[0], node, "boot", "run", tuple(volumes[1:]))


def with_volumes(volumes):
    machine = fleet(queued="")
    machine.register(*(volume(id, external_id=f"disk-{id}") for id in "wx"))
    machine.done(unit("a", volumes))
    return machine


@pytest.mark.parametrize(("named", "missing"), [("v", "w"), ("vx", "w"), ("w", "v"), ("xv", "w")])
def test_a_unit_that_lacks_a_volume_is_refused_even_alone_until_the_owner_agrees(named, missing):
    machine = with_volumes("vw")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    text = machine.do(unit("b", named)).text
    assert f"lacks {missing}:" in text
    assert text.endswith(f"volstore service forget -- {missing}")
    machine.done(ForgetServiceVolume("default", missing))
    machine.done(unit("b", named))


def test_a_stopped_service_gains_and_loses_volumes_and_outdated_units_stay_out():
    machine = with_volumes("vw")
    assert "service stop -- v" in machine.do(ForgetServiceVolume("default", "w")).text
    machine.done(STOP)
    assert "service uninstall" in machine.do(ForgetServiceVolume(*KEY)).text
    assert "keep it as the main volume" in machine.do(unit("b", "wv")).text
    machine.done(unit("b", "vwx"))
    assert (states(machine), machine.do(unit("a", "vw")).status) == ("b:waiting", 409)
    machine.done(ForgetServiceVolume("default", "w"))
    assert "was taken from the service" in machine.do(unit("b", "vwx")).text
    machine.done(unit("a", "vx"))
    assert states(machine) == "a:waiting"
    machine.done(SetServiceState("default", "x", "running"))
    assert states(machine) == "a:called"


def test_a_running_service_says_how_it_can_gain_a_volume():
    assert with_volumes("vw").do(unit("b", "vwx")).text.endswith("volstore service stop -- v")


@pytest.mark.parametrize(("before", "job"), [("v", "vw"), ("vw", "vwx"), ("vw", "vw")])
def test_a_job_that_has_done_its_work_leaves_the_volumes_as_it_found_them(before, job):
    machine = with_volumes(before)
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine.done(unit("b", job))
    tell(machine, "b", events.ENDED)
    machine.done(LeaveQueue(*KEY, "b", "run"))
    assert machine.restored().do(unit("a", "w")).status == (409 if "w" in before else 200)
    machine.done(unit("a", before))


@pytest.mark.parametrize("event", [events.FAILED, None])
@pytest.mark.parametrize(("before", "job"), [("v", "vw"), ("vw", "vwx"), ("vw", "vw")])
def test_a_job_that_has_failed_or_was_stopped_leaves_the_volumes_as_it_found_them(before, job, event):
    machine = with_volumes(before)
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine.done(JoinQueueAsJob(*KEY, "b", "boot", "run", tuple(job[1:])))
    if event:
        tell(machine, "b", event)
    machine.done(LeaveQueue(*KEY, "b", "run"))
    assert machine.restored().do(unit("a", "w")).status == (409 if "w" in before else 200)
    machine.done(unit("a", before))


def test_a_stopped_service_keeps_its_main_volume_while_its_units_wait():
    machine = with_volumes("vw")
    machine.done(STOP)
    deleting = delete_volume(machine.state, machine.volume("v"), {}, "", despite_snapshots=False)
    for refusal in (deleting, machine.do(DeregisterVolume(*KEY))):
        assert "volstore service uninstall -- v" in refusal.text
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine.done(DeregisterVolume(*KEY))
