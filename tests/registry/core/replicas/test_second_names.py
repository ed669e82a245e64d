"""A second name for a replicated disk changes nothing about its failover."""

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.replicas.cluster import DISK, KEY, ask, held, name, replicated, wanted
from volstore.protocol.replicas import PARTED, PROMOTE, TAKE_OVER
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.store.levels import LEVEL

NAMES = [("default", "a"), ("default", "z"), ("alpha", "v"), ("omega", "v")]


@pytest.mark.parametrize("second", NAMES)
@pytest.mark.parametrize("level", [11, LEVEL])
def test_the_standby_takes_over(second, level):
    machine = held(level=level)
    name(machine, *second)
    machine.done(SetFailover(*second, "manual"))
    machine.done(AdoptLevel(LEVEL))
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
