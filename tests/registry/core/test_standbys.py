"""The queue of standbys: whose turn it is, and the laws that no order of commands breaks."""

import random

import pytest

from tests.problems import of_registry, of_volume
from tests.registry.core.attachments.helpers import report
from tests.registry.core.machine import Machine, drain_node, fingerprint, node, put_managed_node, volume
from tests.registry.core.restores.helpers import backup_of, restore
from tests.registry.core.standbys import KEY, NODES, claim, fleet, join, states
from volstore.registry.backup.differences import differences
from volstore.registry.core.attachments.commands import FenceNode, ReportOutcome
from volstore.registry.core.attachments.rows import ASSIGNED
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.history.changes import MOVED
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.standbys import queue
from volstore.registry.core.standbys.commands import LeaveQueue, MoveVolume
from volstore.registry.core.standbys.rows import CALLED, HOLDING, WAITING
from volstore.registry.core.volumes.commands import DeregisterVolume


def held(**options):
    machine = fleet(**options)
    machine.done(claim("a"))
    report(machine, "a", "a", staged=True)
    return machine


def test_the_first_is_called_and_the_others_learn_who_holds():
    machine = fleet()
    assert states(machine) == "a:called b:waiting c:waiting"
    index = machine.done(claim("a")).index
    assert states(machine) == "a:holding b:waiting c:waiting"
    assert [row.holder for row in machine.state.standbys.of_volume(*KEY)] == ["", "a", "a"]
    assert [machine.state.attachments.host(id).work_index == index for id in NODES] == [True, True, True, False]


@pytest.mark.parametrize("mode", ["single-node-writer", "multi-node-single-writer", "multi-node-multi-writer"])
def test_the_next_is_called_only_once_the_holder_has_reported_that_nothing_is_left(mode):
    machine = held(mode=mode)
    machine.done(ReleaseClaim(*KEY, "a", 3))
    assert states(machine) == "b:waiting c:waiting a:waiting"
    report(machine, "a")
    assert states(machine) == "b:called c:waiting a:waiting"


def test_neither_a_stranger_nor_a_restarted_holder_jumps_the_queue():
    machine = held()
    machine.done(join("a", "again"))
    assert states(machine) == "b:waiting c:waiting a:waiting"
    machine.done(ReleaseClaim(*KEY, "a", 3))
    assert "turn of the standby on node b" in machine.do(claim("a")).text  # it would take its release back
    report(machine, "a")
    for id in "acd":
        assert "turn of the standby on node b" in machine.do(claim(id)).text
    assert machine.do(claim("d", READ)).status == 409
    machine.done(claim("b"))


def test_a_reader_that_is_in_no_writers_way_needs_no_turn():
    machine = fleet("multi-node-single-writer")
    machine.done(claim("d", READ))
    assert states(machine) == "a:called b:waiting c:waiting"
    machine.done(claim("a"))


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (SetNodeStatus("a", "down"), "its node is down"),
        (drain_node("a", True), "its node is drained"),
        (FenceNode("a", True, force=True), "its node is fenced"),
        (put_managed_node(node("a", node_plugins={"p": fingerprint(healthy=False)})), "no healthy plugin p"),
    ],
)
def test_a_standby_that_could_not_mount_keeps_its_place_and_blocks_nobody(command, why):
    machine = fleet()
    machine.done(command)
    assert states(machine) == "a:waiting b:called c:waiting"
    assert why in machine.state.standbys.get(*KEY, "a").obstacle
    assert why in machine.do(MoveVolume(*KEY, "a")).text
    machine.done(claim("b"))


def test_a_mount_that_only_a_backup_knows_is_no_substitute_for_a_plugin():
    def obstacle(machine):
        return queue.obstacle(machine.state, machine.state.standbys.get(*KEY, "a"))

    lost, rebuilt = held(), Machine().measured()
    lost.done(put_managed_node(node("a", node_plugins={"p": fingerprint(healthy=False)})))
    assert obstacle(lost) == ""
    restore(rebuilt, backup_of(lost))
    assert obstacle(rebuilt) == "its node has no healthy plugin p"
    report(rebuilt, "a", "a", staged=True)
    assert obstacle(rebuilt) == ""


def test_one_that_comes_back_does_not_take_the_turn_of_a_called_one():
    machine = fleet()
    machine.done(SetNodeStatus("a", "down"))
    machine.done(SetNodeStatus("a", "ready"))
    assert states(machine) == "a:waiting b:called c:waiting"


def test_a_standby_ends_with_its_process_its_boot_its_node_and_its_volume():
    machine = fleet(queued="abcd")
    machine.done(LeaveQueue(*KEY, "a", "an earlier run"))
    machine.done(join("a"))
    assert states(machine).startswith("a:called")
    machine.done(LeaveQueue(*KEY, "a", "run"))
    report(machine, "b", boot="next")
    assert machine.do(join("b")).status == 409
    machine.done(DeleteNode("c"))
    assert states(machine) == "d:called"
    machine.done(DeregisterVolume(*KEY))
    assert not machine.state.standbys.rows
    assert machine.do(join("a")).status == 404


def test_silence_frees_nothing_and_a_fence_calls_the_next():
    machine = held()
    machine.done(SetNodeStatus("a", "down"))
    machine.pass_(60)
    assert states(machine) == "a:holding b:waiting c:waiting"
    assert queue.next_up(machine.state, *KEY, but="a").node_id == "b"
    machine.done(FenceNode("a", True))
    assert states(machine) == "b:called c:waiting a:waiting"


def test_a_move_releases_the_holder_and_nothing_moves_back():
    machine = held()
    before = machine.restored().state
    machine.done(MoveVolume(*KEY, "c"))
    assert states(machine) == "c:waiting b:waiting a:waiting"
    assert MOVED in [change.cause for change in machine.state.recorder.table.changes(KEY)]
    assert "default/v on node c" in [one.name for one in differences(before, machine.state) if one.kind == "standby"]
    report(machine, "a")
    machine.done(claim("c"))
    machine.done(MoveVolume(*KEY, "c"))
    assert states(machine) == "c:holding b:waiting a:waiting"


def test_a_move_takes_nothing_from_a_plain_mount_and_needs_a_standby():
    machine = fleet(queued="")
    machine.done(claim("d"))
    machine.done(join("a"))
    assert "node d has volume v, but not by volstore run" in machine.do(MoveVolume(*KEY, "a")).text
    assert "node b is no standby" in machine.do(MoveVolume(*KEY, "b")).text
    assert list(machine.volume("v").write_claims) == ["d"]


def test_a_queue_waits_for_its_disk_under_another_name():
    machine = fleet(queued="")
    machine.register(volume("alias", external_id="ext-v", access_mode="single-node-writer"))
    machine.done(ClaimVolume("default", "alias", "d", WRITE))
    machine.done(join("a"))
    assert states(machine) == "a:waiting"
    machine.done(ReleaseClaim("default", "alias", "d", 3))
    report(machine, "d")
    assert states(machine) == "a:called"


def test_a_service_that_can_run_nowhere_is_a_problem():
    machine = fleet(queued="ab")
    machine.done(drain_node("a", True))
    assert not list(of_volume(machine.state, machine.volume("v"), machine.state.stamp))
    machine.done(SetNodeStatus("b", "down"))
    (found,) = of_volume(machine.state, machine.volume("v"), 0)
    assert found.text == "no standby can take volume v (a: its node is drained; b: its node is down)"
    assert found in of_registry(machine.state, 0)


def test_a_holder_whose_claim_a_restore_has_lost_adopts_it_before_the_first_of_the_backup():
    machine = fleet()
    restore(machine, backup_of(machine))
    for id in "abd":
        report(machine, id)
    report(machine, "c", "c", staged=True)
    assert states(machine) == "a:waiting b:waiting c:called"
    machine.done(claim("c"))
    report(machine, "c", "c", staged=True)
    assert states(machine) == "a:waiting b:waiting c:holding"


def anything(machine, chance, boots):
    """One command that a node agent, a stranger or an operator might send."""
    id, state = chance.choice(NODES), machine.state
    row = state.attachments.get(("p", "ext-v", id))
    live = [one.allocation_id for one in row.claims if not one.released] if row else []
    running = [call for call in state.attachments.calls if call.state == ASSIGNED]
    kind = chance.randrange(16)
    if kind < 4:
        boots[id] += "+" * (chance.random() < 0.1)
        report(machine, id, *live, staged=bool(live), boot=boots[id])
    elif kind < 6 and running:
        machine.do(ReportOutcome(running[0].id, running[0].attempt, "OK"))
    elif kind < 9:
        machine.do(claim(id))
    elif kind < 11:
        machine.do(join(id, chance.choice("xy"), boots[id]))
    else:
        rare = chance.random() < 0.3
        others = (
            LeaveQueue(*KEY, id, chance.choice("xy")),
            MoveVolume(*KEY, id),
            ReleaseClaim(*KEY, id, 3),
            SetNodeStatus(id, "down" if rare else "ready"),
            drain_node(id, rare),
            FenceNode(id, rare, force=True),
        )
        machine.do(chance.choice(others))


@pytest.mark.parametrize("seed", range(12))
def test_any_commands_keep_the_laws_of_the_queue(seed):
    chance, boots, handovers = random.Random(seed), dict.fromkeys(NODES, "boot"), 0
    machine = fleet(("single-node-writer", "multi-node-single-writer")[seed % 2], attaches=seed % 3 == 0)
    for step in range(600):
        state = machine.state
        before, writers = {row.node_id: row for row in state.standbys.rows}, set(machine.volume("v").write_claims)
        first = queue.next_up(state, *KEY)
        anything(machine, chance, boots)
        rows, now = state.standbys.of_volume(*KEY), set(machine.volume("v").write_claims)
        assert len(now) <= 1
        assert len({row.place for row in rows}) == len(rows)
        assert sum(row.state != WAITING for row in rows) <= 1
        if now - writers and first is not None:
            assert now == {first.node_id}, "somebody jumped the queue"
            handovers += 1
        for row in rows:
            assert row.state != HOLDING or now == {row.node_id}
            assert row.state != CALLED or (not row.obstacle and not now)
            assert row == before.get(row.node_id) or state.attachments.host(row.node_id).work_index == state.index
        if not state.attachments.rows and any(not row.obstacle for row in rows):
            assert CALLED in [row.state for row in rows], "a free volume isn't offered"
        digest = state.digest()
        queue.follow_all(state)
        assert state.digest() == digest, "a row didn't follow the command"
        if step % 100 == 0:
            machine = machine.restored()
            assert machine.state.digest() == digest
            assert machine.state.standbys.of_volume(*KEY) == rows
    assert handovers
