"""A root disk dies, or a running host is fenced, with any other fault before or after."""

import pytest
from msgspec.structs import replace

from tests.parts import nightly
from tests.simulation.replicas.root_disks import DIES, FENCED, PANICS, ModelWithPanics, ModelWithRootDisks
from tests.simulation.replicas.search import Counterexample, search
from volstore.registry.core.replicas import demand


@pytest.mark.parametrize("fault", [f"a {DIES}", f"b {DIES}", *nightly([f"a {FENCED}"])])
def test_the_promises_hold(fault):
    model = ModelWithRootDisks()
    for faults in ([fault, ""], ["", fault]):
        assert fault[2:] in search(model, faults).events


def test_the_promises_hold_if_a_sick_holder_is_fenced():
    assert FENCED in search(ModelWithRootDisks(), [f"a {DIES}", f"a {FENCED}"]).events


@pytest.mark.nightly
def test_rule_13_a_host_that_notes_holes_only_after_the_failure_loses_writes():
    class Late(ModelWithRootDisks):
        def note_at_attach(self, host):
            return host

    with pytest.raises(Counterexample):
        search(Late(), [f"b {DIES}"])


@pytest.mark.parametrize("host", ["a", *nightly(["b"])])
def test_the_promises_hold_if_a_host_panics_before_its_peer_hears_why(host):
    model = ModelWithPanics()
    for faults in ([f"{host} {PANICS}", ""], ["", f"{host} {PANICS}"]):
        assert PANICS in search(model, faults).events


def test_rule_16_a_holder_that_returns_and_connects_at_once_spreads_its_holes(monkeypatch):
    real = demand.orders_for
    monkeypatch.setattr(demand, "orders_for", lambda *arguments: replace(real(*arguments), yields=False))
    with pytest.raises(Counterexample, match="write is lost"):
        search(ModelWithPanics(), [f"a {PANICS}"])


def frees_the_volume(model):
    """Whether b becomes primary in every order of events, although a is fenced and is never reset."""
    world = model.first()
    for name in (DIES, FENCED):
        *_, happen, arguments = next(one for one in model.faults(world) if one[1:3] == (0, name))
        world = happen(world, 0, *arguments)
    waiting, seen, ends = [world], {world}, []
    for world in waiting:
        events = [one for one in model.events(world) if one[2] != "is reset"]
        ends += [] if events else [world]
        for _, me, _, happen, arguments in events:
            if (reached := happen(world, me, *arguments)) not in seen:
                seen.add(reached)
                waiting.append(reached)
    return bool(ends) and all(end.hosts[1].primary and end.hosts[1].users for end in ends)


def test_a_fence_frees_the_volume_of_a_sick_holder(monkeypatch):
    assert frees_the_volume(ModelWithRootDisks())
    real = demand.orders_for
    monkeypatch.setattr(demand, "orders_for", lambda *arguments: replace(real(*arguments), apart=False))
    assert not frees_the_volume(ModelWithRootDisks())
