"""After a recovery, health names the servers whose tokens have outlived their membership."""

from dataclasses import replace

from tests.problems import seen
from tests.registry.core.replicas import troubles
from tests.registry.http.cluster_admin import ONE_NODE
from volstore.registry.core.joining.commands import JoinServer
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.health import checks
from volstore.registry.health.nodes import dead_hosts
from volstore.registry.health.servers.lost_servers import LOST_SERVERS

ASKED = ONE_NODE.status()


def join(machine, *names):
    for name in names:
        machine.done(JoinServer(name, f"of {name}", f"secret of {name}".encode()))


def problems(machine, asked=ASKED):
    return dead_hosts.with_cures(machine.state, list(checks.of_cluster(seen(machine.state, asked=asked))))


def lost(machine, asked=ASKED):
    return [problem.text for problem in problems(machine, asked) if problem.kind == LOST_SERVERS]


def test_only_servers_from_before_the_recovery_count_that_are_no_members():
    machine = troubles.dead_holder()
    join(machine, ASKED.peers[0].server.name, "gone")
    assert lost(machine) == []
    machine.done(NoteRecovery())
    join(machine, "joining")
    (text,) = lost(machine)
    assert "`volstore node replace --hosts-checked -- gone`" in text
    assert "`volstore server remove -- gone`" in text
    assert lost(machine, replace(ASKED, peers=())) == []


def test_a_lost_server_whose_node_is_down_adds_no_second_cure():
    machine = troubles.dead_holder()
    join(machine, "a")
    machine.done(NoteRecovery())
    assert lost(machine) == ["the management token of the lost server a still works"]
    assert " ".join(f"{one.text} {one.cure}" for one in problems(machine)).count("node replace") == 1
