"""Both hosts restart, and only one of their copies has every write."""

import pytest
from msgspec.structs import replace

from tests.parts import nightly
from tests.simulation.replicas.crashed_pairs import BLACKOUT, SHUTS_DOWN, ModelOfUnusedPair, ModelWithShutdowns
from tests.simulation.replicas.drbd import LOST
from tests.simulation.replicas.root_disks import PANICS
from tests.simulation.replicas.search import STUCK, Counterexample, search
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.steps import Do
from volstore.registry.core.replicas import demand

PANIC, SHUTDOWN, BOTH = f"a {PANICS}", f"b {SHUTS_DOWN}", f"a {BLACKOUT}"


def without(monkeypatch, **orders):
    real = demand.orders_for
    monkeypatch.setattr(demand, "orders_for", lambda *arguments: replace(real(*arguments), **orders))


@pytest.mark.parametrize(
    "faults",
    [
        *[(PANIC, SHUTDOWN), ("", PANIC, SHUTDOWN), (SHUTDOWN, ""), ("a releases", BOTH)],
        *nightly([("", ""), (PANIC, SHUTDOWN, ""), (PANIC, "", SHUTDOWN), (SHUTDOWN, f"a {SHUTS_DOWN}", "")]),
    ],
)
def test_the_promises_hold_with_orderly_shutdowns(faults):
    events = search(ModelWithShutdowns(), faults).events
    assert all(fault[2:] in "\n".join(events) for fault in faults)


def test_rule_17_a_copy_that_says_detached_after_its_shutdown_gets_the_holes_of_a_crashed_holder(monkeypatch):
    real = steps._start
    monkeypatch.setattr(
        steps, "_start", lambda orders, seen, granted: real(orders, replace(seen, left_in_order=False), granted)
    )
    with pytest.raises(Counterexample, match=LOST):
        search(ModelWithShutdowns(), [PANIC, SHUTDOWN])


def test_rule_17_a_copy_that_has_stayed_current_must_not_meet_a_frozen_owner(monkeypatch):
    real = steps._must_not_meet_yet

    def ignoring_the_owner(orders, seen):
        return real(replace(orders, pair=replace(orders.pair, owner="")), seen)

    monkeypatch.setattr(steps, "_must_not_meet_yet", ignoring_the_owner)
    with pytest.raises(Counterexample, match=LOST):
        search(ModelWithShutdowns(), [SHUTDOWN, ""], healing=False)


@pytest.mark.parametrize("faults", [(BOTH,), (BOTH, "a loses the link"), *nightly([("", "")])])
def test_the_promises_hold_if_an_unused_pair_crashes_at_the_end_of_a_resync(faults):
    assert f"does: {Do.RESYNC_ALL.value}" in search(ModelOfUnusedPair(), faults).events


def test_rule_18_copies_that_meet_as_equals_keep_their_holes(monkeypatch):
    without(monkeypatch, leads=False)
    with pytest.raises(Counterexample, match=LOST):
        search(ModelOfUnusedPair(), [BOTH], healing=False)
    with pytest.raises(Counterexample, match=STUCK):
        search(ModelWithShutdowns(), ["a releases", BOTH])


def test_rule_18_a_resync_from_either_copy_spreads_the_holes(monkeypatch):
    without(monkeypatch, leads=True)
    with pytest.raises(Counterexample, match=LOST):
        search(ModelOfUnusedPair(), [BOTH], healing=False)
