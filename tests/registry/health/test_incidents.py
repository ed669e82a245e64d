"""A history tells a crash from a planned move, and names what has failed."""

import msgspec
import pytest
from structlog.testing import capture_logs

from tests.registry.core.attachments.helpers import report
from tests.registry.core.history.helpers import told
from tests.registry.core.machine import allocation
from tests.registry.core.replicas.cluster import ask, held
from tests.registry.core.standbys import KEY, claim, fleet, leave, running, takes, tell
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.cli.history import in_words
from volstore.protocol import service_events as events
from volstore.protocol.replicas import TAKE_OVER
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.registry.api import history
from volstore.registry.api.volumes.histories import as_of
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.history import failures
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.removal import RemoveLostNode
from volstore.registry.core.standbys.commands import LeaveQueue, MoveVolume
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups.commands import BackUpVolume
from volstore.registry.health import incidents
from volstore.registry.health.incidents import failovers_since
from volstore.registry.server.leader.incident_log import log_incidents


@pytest.fixture
def machine():
    return running()


def kinds(machine):
    return [incident.kind for incident in told(machine)]


def logged(machine):
    with capture_logs() as lines:
        log_incidents(machine.state)
    return [(line["log_level"], line["event"], line["volume"]) for line in lines]


def test_a_takeover_is_one_failover_on_every_server():
    machine = held()
    before = machine.state.index
    machine.done(SetNodeStatus("a", "down"))
    assert logged(machine) == [("warning", "host_down", "v")]
    ask(machine, "b", TAKE_OVER)
    machine.done(claim("b"))
    assert logged(machine) == [("warning", "failover", "v")]
    machine.done(claim("b"))
    down, moved = told(machine)
    assert down.text == "host a, which had the volume, went down"
    assert moved.text == "failed over from host a to host b, because host a was down, and the other copy took over"
    assert failovers_since(State.restored(machine.state.capture().chunks()), before) == [moved]
    assert failovers_since(machine.state, moved.index) == []
    assert list(as_of(machine.state, *KEY, before).write_claims) == ["a"]


def test_a_failover_is_still_told_after_its_host_was_removed():
    machine = held()
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER)
    machine.done(claim("b"))
    machine.done(FenceNode("a", on=True))
    machine.done(RemoveLostNode("a"))
    assert told(machine)[-1].text.startswith("failed over from the former host a to host b")
    machine.done(SetNodeStatus("b", "down"))
    machine.done(FenceNode("b", on=True))
    machine.done(RemoveLostNode("b"))
    assert any("from the former host a to the former host b," in incident.text for incident in told(machine))


def test_a_failover_is_told_beside_the_summary_that_earlier_releases_gave():
    machine = held()
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER)
    machine.done(claim("b"))
    change = history.VolumeChange(KEY, machine.state.recorder.table.changes(KEY)[-1])
    shown = msgspec.to_builtins(history._view(machine.state, change))
    assert shown["PlainSummary"].startswith("claimed to write")
    assert f"warning: {told(machine)[-1].text}; claimed to write" in in_words(shown)


def test_a_dead_host_shows_at_the_volumes_whose_copy_or_standby_it_had(machine):
    for cluster, what in ((held(), "a copy"), (machine, "a standby")):
        cluster.done(SetNodeStatus("b", "down"))
        cluster.done(SetNodeStatus("b", "down"))
        (down,) = told(cluster)
        assert down.text.endswith(f"which had {what}, went down")


@pytest.mark.parametrize("successor", "ab")
def test_a_failed_service_fails_over_only_if_it_changes_its_host(successor):
    machine = running(queued="a" if successor == "a" else "ab")
    tell(machine, "a", events.FAILED, "its command exited with 1")
    leave(machine, "a")
    takes(machine, successor)
    assert kinds(machine) == ["service-failed"] + ["failover"] * (successor == "b")
    assert told(machine)[-1].text.endswith(": its command exited with 1")


@pytest.mark.parametrize("releases_first", [True, False])
def test_a_host_that_is_back_from_a_crash_before_it_was_missed(releases_first):
    machine, hold = fleet(), f"a{HOLD_SUFFIX}"
    machine.done(PutAllocationsAnywhere((allocation(hold, node_id="a"),)))
    machine.done(claim(hold))
    report(machine, "a", hold, staged=True)
    before = machine.state.index
    if not releases_first:
        report(machine, "a", boot="next")
    machine.done(ReleaseClaim(*KEY, hold, 3))
    report(machine, "a", boot="next")
    takes(machine, "b")
    assert kinds(machine) == ["host-crashed", "failover"]
    assert told(machine)[-1].text.endswith("as after a crash")
    assert list(as_of(machine.state, *KEY, before).write_claims) == [hold]


def test_a_mount_that_is_meant_to_outlast_a_reboot_is_no_crash(machine):
    report(machine, "a", boot="next")
    assert told(machine) == []


def test_a_stop_with_a_reboot_is_no_incident(machine):
    leave(machine, "a")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    machine.done(SetNodeStatus("a", "down"))
    takes(machine, "b")
    report(machine, "a", boot="next")
    assert told(machine) == []


def test_a_move_is_no_failover_even_just_after_a_failure(machine):
    tell(machine, "a", events.FAILED, "its check failed")
    machine.done(MoveVolume(*KEY, "c"))
    assert logged(machine) == [("info", "planned_move", "v")]
    report(machine, "a")
    takes(machine, "c")
    assert kinds(machine) == ["service-failed"]


def test_a_host_that_dies_during_a_move_makes_a_failover_and_the_next_stop_does_not(machine, monkeypatch):
    machine.done(MoveVolume(*KEY, "b"))
    machine.done(SetNodeStatus("a", "down"))
    machine.done(FenceNode("a", on=True))
    takes(machine, "b")
    leave(machine, "b")
    takes(machine, "c")
    assert kinds(machine) == ["host-down", "failover"]
    monkeypatch.setattr(incidents, "LONGEST_FAILOVER", -1)
    assert kinds(machine) == ["host-down"]


def test_a_backup_that_keeps_failing_is_recorded_once_a_day(monkeypatch):
    monkeypatch.setattr(failures, "_DAY", 300)
    fleet = SavingFleet()
    fleet.create()
    fleet.set_up()
    for seconds, is_away, entries in ((1, True, 1), (1, True, 1), (300, True, 2), (1, False, 2), (1, True, 3)):
        fleet.live(seconds)
        fleet.place.is_away = is_away
        fleet.finish(BackUpVolume(*KEY))
        assert kinds(fleet) == ["backup-failed"] * entries
    assert told(fleet)[-1].text == f"backup failed: {fleet.state.volume_backups.plan_of(*KEY).error}"
