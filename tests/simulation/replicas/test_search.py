"""The protocol of replicated volumes keeps its promises, and breaks them without any one of its rules."""

import pytest

from tests.simulation.replicas import drbd
from tests.simulation.replicas.mistakes import MISTAKES, making
from tests.simulation.replicas.search import STUCK, Counterexample, search
from tests.simulation.replicas.world import Model
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import DISKLESS
from volstore.hosts.node.replicas.steps import Do
from volstore.protocol.replicas import FORMATTED, WENT_BACK
from volstore.registry.core.replicas.requests import RULES

FAULTS = 2


def test_every_order_of_events_keeps_the_promises_and_none_leads_to_a_split_brain(monkeypatch):
    """Rule 6 has no counterexample, because a split brain never arises while the other rules hold."""
    directions, compare = set(), drbd._direction

    def noted(*arguments):
        directions.add(direction := compare(*arguments))
        return direction

    monkeypatch.setattr(drbd, "_direction", noted)
    result = search(Model(), FAULTS)
    assert directions == {-1, 0, 1}

    unused = {step for step in Do if f"does: {step.value}" not in result.events}
    # The search begins with a formatted volume, so it has no first sync and nothing to format.
    # test_images.py has the steps for a disk that went back in time, and test_crashed_pairs.py has the whole resync.
    elsewhere = {Do.FORGET, Do.RESYNC_ALL}
    assert unused == {Do.WAIT, Do.PROMOTE_BY_FORCE, Do.REFUSE, Do.NEED_RESET, Do.SKIP_FIRST_SYNC, *elsewhere}
    requests = RULES.keys() - {FORMATTED, WENT_BACK}
    assert {f"is answered: {request}" for request in requests} <= result.events
    assert {f"has a late request arrive: {request}" for request in requests} <= result.events


@pytest.mark.nightly
@pytest.mark.parametrize("name", MISTAKES)
def test_the_search_finds_a_counterexample_without_a_rule(name):
    """`pytest -s` shows the traces."""
    mistake, model = MISTAKES[name], Model()
    with making(name), pytest.raises(Counterexample) as found:
        search(model, mistake.faults, healing=mistake.breaks == STUCK)
    assert found.value.broken == mistake.breaks
    print(f"\n{name}:\n{found.value}")  # noqa: T201


@pytest.mark.parametrize("faults", sorted({one.faults for one in MISTAKES.values() if len(one.faults) > FAULTS}))
def test_the_real_rules_withstand_the_faults_of_the_longer_counterexamples(faults):
    search(Model(), faults)


def test_rule_4_protects_the_target_of_a_holder_that_does_not_yield(monkeypatch):
    monkeypatch.setattr("volstore.registry.core.replicas.demand._yields", lambda state, own, other: False)
    assert search(Model(), MISTAKES["rule_4_resync_leaves_its_target_current"].faults).states


def test_a_primary_that_loses_the_only_up_to_date_disk_is_beyond_the_promises():
    assert not search(Model(), ["a has its disk fail"]).only_disk_failed
    trace = search(Model(), ["a loses the link", "a has its disk fail"]).only_disk_failed
    assert any(line.startswith("a has its disk fail") for line in trace)


def test_rule_19_a_primary_without_a_disk_takes_no_step_but_to_give_up(monkeypatch):
    taken, decide = set(), steps.next_step

    def noted(orders, seen, granted):
        step = decide(orders, seen, granted)
        taken.update([step] if seen.primary and seen.disk == DISKLESS else [])
        return step

    monkeypatch.setattr(steps, "next_step", noted)
    search(Model(), ["a has its disk fail"])
    assert taken == {Do.DISCONNECT, Do.KILL, Do.RESUME, Do.DOWN}


def _after(model, world, me, fault):
    *_, happen, arguments = next(one for one in model.faults(world) if one[1] == me and one[2].startswith(fault))
    return happen(world, me, *arguments)


def _serving_alone(model, world, me):
    """Return a state in which this host writes and has nothing left to do, while the other host does nothing at all."""
    waiting, seen = [world], {world}
    for world in waiting:
        events = [one for one in model.events(world) if one[1] == me]
        host = world.hosts[me]
        if not events and host.users and not host.frozen:
            return world
        for *_, happen, arguments in events:
            if (reached := happen(world, me, *arguments)) not in seen:
                seen.add(reached)
                waiting.append(reached)
    return None


@pytest.mark.parametrize("dead", [0, 1], ids=["holder", "standby"])
def test_either_host_goes_on_while_the_other_stays_off_and_also_after_its_own_boot(dead):
    model, survivor = Model(), 1 - dead
    world = _serving_alone(model, _after(model, model.first(), dead, "loses power"), survivor)
    assert world is not None
    assert _serving_alone(model, _after(model, world, survivor, "loses power"), survivor) is not None
