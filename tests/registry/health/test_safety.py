"""When a service counts as able to fail over, and a backup as recent."""

import pytest
from msgspec.structs import replace

from tests.registry.core import failover
from tests.registry.core.machine import set_device, volume
from tests.registry.core.replicas.cluster import held, sees
from tests.registry.core.replicas.troubles import connected
from tests.registry.core.standbys import KEY
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.failover.commands import PauseFailover, SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.volume_backups.commands import DeleteBackups, TuneBackups
from volstore.registry.core.volume_backups.settings import DAY
from volstore.registry.health.safety import has_recent_backup, has_two_copies, why_no_failover


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (SetFailover(*KEY, "manual"), "the failover of volume v is manual"),
        (SetNodeStatus("b", "down"), "no standby could take over"),
        (PauseFailover(True), "failover is paused"),
        (SetNodeStatus("c", "down"), "its host wouldn't be fenced"),
    ],
)
def test_what_keeps_a_service_from_failing_over(command, why):
    machine = served(failover.fleet())
    assert why_no_failover(machine.state, KEY) == ""
    machine.done(command)
    assert why_no_failover(machine.state, KEY).startswith(why)


def served(machine):
    for node in "ab":
        machine.done(JoinQueue(*KEY, node, "boot", "new run"))
    return machine


def test_a_replicated_service_needs_two_connected_copies_and_no_fence_device():
    machine = served(held())
    for is_connected in (True, False):
        for node in "ab":
            sees(machine, node, disk="UpToDate", connected=is_connected)
        assert has_two_copies(machine.state, machine.volume("v")) == is_connected
        assert (why_no_failover(machine.state, KEY) == "") == is_connected


@pytest.mark.parametrize("has_schedule", [True, False])
def test_a_backup_is_recent_until_it_is_old_or_deleted(has_schedule):
    fleet = SavingFleet()
    fleet.create()
    fleet.set_up()
    fleet.done(TuneBackups("default", off=not has_schedule))
    volume = fleet.state.volume(*KEY)
    assert not has_recent_backup(fleet.state, volume, fleet.state.stamp)
    fleet.save("data")
    (repository,) = fleet.state.volume_backups.repositories
    made = fleet.state.stamp if has_schedule else repository.backups[-1].time * 10**9
    assert [has_recent_backup(fleet.state, volume, made + days * DAY) for days in (1, 3)] == [True, False]
    fleet.finish(DeleteBackups(*KEY))
    assert not has_recent_backup(fleet.state, volume, made)


def test_a_service_that_no_host_runs_can_not_fail_over():
    assert why_no_failover(served(failover.fleet(claimed=False)).state, KEY) == "no host runs it"


def test_one_volume_without_copies_makes_a_replicated_service_need_a_fence():
    machine = served(connected(held()))
    machine.register(volume("w", external_id="w"))
    machine.done(SetFailover("default", "w", "automatic"))
    machine.done(set_device("b", "fence_ipmilan", {"ip": "b"}))
    machine.state.standbys.put_service(replace(machine.state.standbys.service(KEY), others=("w",)))
    assert why_no_failover(machine.state, KEY).startswith("its host wouldn't be fenced")


@pytest.mark.parametrize("earlier", ["", "sound"])
def test_an_inconsistent_backup_is_not_recent_unless_the_owner_accepts_it(earlier):
    def is_recent():
        return has_recent_backup(fleet.state, fleet.volume("v"), fleet.state.stamp)

    fleet = SavingFleet()
    fleet.create()
    fleet.set_up()
    fleet.save(earlier)
    fleet.busy.add("v")
    fleet.save("torn")
    assert (is_recent(), bool(fleet.problems())) == (bool(earlier), not earlier)
    fleet.save("torn again")
    assert fleet.problems() == ["backups-inconsistent"]
    fleet.live(2 * 24 * 3600 + 60)
    assert (is_recent(), fleet.problems()) == (False, ["backups-inconsistent"])
    fleet.done(SetFacts(*KEY, {"backup_pause": "never"}))
    assert (is_recent(), fleet.problems()) == (True, [])
