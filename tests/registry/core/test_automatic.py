"""An automatic volume has one writing host, and health says when it has more, or when nothing could take it over."""

import pytest
from msgspec.structs import replace

from tests.problems import of_registry
from tests.registry.core.attachments.helpers import report
from tests.registry.core.automatic import WAYS, shared
from tests.registry.core.machine import allocation, volume
from tests.registry.core.restores.helpers import backup_of, restore
from tests.registry.core.standbys import KEY, MANY, SECOND, claim, join, problems, takes
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.failover.host_commands import ReportAgent
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.refused.commands import ReportRefusedUses
from volstore.registry.core.refused.rows import RefusedUse


@pytest.mark.parametrize("way", WAYS)
def test_a_second_host_may_write_only_once_the_first_has_unstaged(way):
    machine = shared()
    machine.done(WAYS[way])
    machine.register(volume("alias", access_mode=MANY, external_id="ext-v"))
    for second in (claim("b"), ClaimVolume("default", "alias", "b", WRITE)):
        assert "an automatic volume takes writers on one node at a time" in machine.do(second).text
    machine.done(ReleaseClaim(*KEY, "a", 3))
    report(machine, "a", staged=True)
    assert machine.do(claim("b")).status == 409
    report(machine, "a")
    takes(machine, "b")
    machine.done(claim("c", READ))


@pytest.mark.parametrize("way", WAYS)
def test_a_volume_is_not_made_automatic_while_two_hosts_write_it(way):
    machine = shared()
    takes(machine, "b")
    refused = machine.do(WAYS[way])
    assert (refused.status, "node a and node b write it" in refused.text) == (409, True)
    assert not is_automatic(machine.state, machine.state.volume(*KEY))


def test_a_volume_does_not_return_to_its_automatic_class_while_two_hosts_write_it():
    machine = shared()
    machine.done(SetFailover(*KEY, "manual"))
    takes(machine, "b")
    machine.done(WAYS["class"])
    assert machine.do(SetFailover(*KEY, "")).status == 409


def kinds(machine):
    found = of_registry(machine.state, machine.state.stamp + 30 * SECOND)
    return [problem.kind for problem in found if problem.kind != "fence-device"]  # These hosts run no fence programs.


@pytest.mark.parametrize("standby", [join("b"), ReportRefusedUses("b", "boot", (RefusedUse(*KEY),))])
def test_an_automatic_volume_needs_something_that_waits_for_it_whoever_holds_it(standby):
    machine = shared()
    assert kinds(machine) == []
    machine.done(WAYS["class"])
    assert (problems(machine), kinds(machine)) == ({}, ["no-standby"])
    machine.done(standby)
    assert "no-standby" not in kinds(machine)
    machine.done(SetNodeStatus("b", "down"))
    assert "nothing that could take it waits on another host" in problems(machine, 30)["no-standby"]


@pytest.mark.parametrize(("name", "found"), [("db", ["no-standby"]), ("db.1.x7k2m9q4w8e5r1t6y3u0i9o8p", [])])
def test_a_container_of_swarm_needs_only_another_host(name, found):
    machine = shared()
    machine.done(WAYS["setting"])
    users = {"UsedBy": [{"Kind": "container", "Name": name, "Path": ""}]}
    machine.done(PutAllocationsAnywhere((replace(allocation("a", node_id="a"), stub=users),)))
    assert kinds(machine) == found


def test_a_restore_names_the_writers_of_a_volume_that_it_makes_automatic_and_keeps_a_stop():
    machine = shared()
    machine.done(WAYS["setting"])
    backup = backup_of(machine)
    machine.done(SetFailover(*KEY, "manual"))
    takes(machine, "b")
    machine.done(ReportAgent("a", "stopped"))
    restore(machine, backup)
    assert "several-writers" in problems(machine)
    assert machine.state.failover.agent_is_stopped("a")
