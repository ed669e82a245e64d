"""A second name for a replicated disk changes nothing about its failover."""

import pytest

from tests.core.attachments.helpers import report
from tests.core.machine import volume
from tests.core.replicas.cluster import DISK, KEY, ask, held, replicated, wanted
from volstore.core.claims.commands import ClaimVolume
from volstore.core.claims.rows import WRITE
from volstore.core.cluster_commands import AdoptLevel
from volstore.core.failover.commands import SetFailover
from volstore.core.lifecycle.disks import lives
from volstore.core.namespaces.commands import PutNamespace
from volstore.core.nodes.commands import SetNodeStatus
from volstore.core.standbys.commands import JoinQueue
from volstore.core.volumes.commands import RegisterVolumes
from volstore.protocol.replicas import PARTED, PROMOTE, TAKE_OVER

NAMES = [("default", "a"), ("default", "z"), ("alpha", "v"), ("omega", "v")]


def name(machine, namespace, *ids):
    machine.done(PutNamespace(namespace))
    machine.done(RegisterVolumes(tuple(volume(id, namespace=namespace, external_id=DISK[1]) for id in ids)))


@pytest.mark.parametrize("second", NAMES)
@pytest.mark.parametrize("level", [11, 12])
def test_the_standby_takes_over(second, level):
    machine = held(level=level)
    name(machine, *second)
    machine.done(SetFailover(*second, "manual"))
    machine.done(AdoptLevel(12))
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER, PARTED)
    assert (wanted(machine), machine.state.standbys.get(*KEY, "b").state) == ("b", "called")
    assert lives.volume_on(machine.state, *DISK) == machine.volume("v")


def test_very_many_names_do_not_hide_the_volume():
    machine = held()
    name(machine, "alpha", *map(str, range(120)))
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER, PARTED)
    assert wanted(machine) == "b"


@pytest.mark.parametrize("second", NAMES)
def test_a_standby_under_an_unused_name_takes_no_manual_volume(second):
    machine = held(standby=False)
    machine.done(SetFailover(*KEY, "manual"))
    name(machine, *second)
    machine.done(JoinQueue(*second, "b", "boot", "run"))
    machine.done(SetNodeStatus("a", "down"))
    assert "b" not in wanted(machine)


@pytest.mark.parametrize("id", "az")
def test_a_service_that_runs_under_the_second_name_fails_over(id):
    machine = replicated()
    name(machine, "default", id)
    machine.done(ClaimVolume("default", id, "a", WRITE))
    ask(machine, "a", PROMOTE)
    report(machine, "a", "a", staged=True)
    machine.done(JoinQueue("default", id, "b", "boot", "run"))
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER, PARTED)
    assert wanted(machine) == "b"


def test_level_11_goes_by_the_alphabet_and_the_upgrade_wakes_the_standby():
    machine = held(level=11)
    name(machine, "alpha", "v")
    machine.done(SetNodeStatus("a", "down"))
    assert "b" not in wanted(machine)
    machine.done(AdoptLevel(12))
    assert "b" in wanted(machine)
    assert machine.state.attachments.host("b").work_index == machine.state.index
