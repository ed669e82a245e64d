"""A drain and ineligibility outlast the node's row."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet
from tests.registry.core.machine import node
from volstore.registry.core.nodes import kept_drains
from volstore.registry.core.nodes.commands import (
    DeleteNode,
    ReportNode,
    SetEligibility,
    SetNodeStatus,
    SweepNode,
    UpdateDrain,
)
from volstore.registry.core.nodes.rows import Drain, reported
from volstore.registry.core.store.levels import LEVEL


def sweep(fleet, id):
    fleet.done(SetNodeStatus(id, "down"))
    fleet.pass_(61)
    fleet.done(SweepNode(id, 0, 0))


def purge(fleet, id):
    fleet.done(DeleteNode(id))


@pytest.mark.parametrize("remove", [sweep, purge])
@pytest.mark.parametrize("level", [10, LEVEL])
def test_a_drained_node_comes_back_drained_until_an_operator_ends_that(remove, level):
    fleet = Fleet(level=level)
    fleet.create()
    fleet.done(UpdateDrain("n1", Drain(), meta={"message": "new fans"}))
    for _ in range(2):
        remove(fleet, "n1")
        fleet = with_reloaded_state(fleet)
        fleet.up("n1")
    if level == 10:
        assert not fleet.node("n1").ineligible
        return
    assert (fleet.node("n1").ineligible, fleet.node("n1").last_drain.meta) == (True, {"message": "new fans"})
    assert "is drained" in fleet.take().text
    fleet.done(UpdateDrain("n1", eligible=True))
    remove(fleet, "n1")
    fleet.up("n1")
    assert (fleet.node("n1").ineligible, fleet.take().status, len(fleet.state.failover.notes)) == (False, 200, 0)


def with_reloaded_state(fleet):
    fleet.fsm = fleet.restored().fsm
    return fleet


def test_a_node_that_was_only_ineligible_still_takes_claims():
    fleet = Fleet()
    fleet.create()
    fleet.done(SetEligibility("n1", False))
    sweep(fleet, "n1")
    fleet.up("n1")
    assert (fleet.node("n1").ineligible, fleet.take().status) == (True, 200)


@pytest.mark.parametrize(("remove", "stays"), [(sweep, True), (purge, False)])
def test_only_a_purge_forgets_the_drain_of_a_schedulers_node(remove, stays):
    fleet, report = Fleet(), ReportNode(reported(node("n9")))
    fleet.done(report)
    fleet.done(UpdateDrain("n9", Drain()))
    remove(fleet, "n9")
    fleet.done(report)
    assert fleet.node("n9").ineligible is stays


def test_the_oldest_drain_makes_room(monkeypatch):
    monkeypatch.setattr(kept_drains, "MOST", 1)
    fleet = Fleet()
    for id in ("n2", "n1"):
        fleet.done(UpdateDrain(id, Drain()))
        sweep(fleet, id)
    assert [notes.node_id for notes in fleet.state.failover.notes] == ["n1"]
