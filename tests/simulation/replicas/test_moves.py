"""A working copy is replaced, and a host changes its address or shuts down, with any other fault before or after."""

import pytest
from msgspec.structs import replace

from tests.simulation.replicas.drbd import LOST
from tests.simulation.replicas.moves import NEW_ADDRESS, REPLACED, SHUTS_DOWN, ModelWithMoves
from tests.simulation.replicas.search import STUCK, Counterexample, search
from volstore.hosts.node.replicas import steps
from volstore.protocol.replicas import CURRENT
from volstore.registry.core.replicas import replacing


@pytest.mark.parametrize("deed", [f"b {REPLACED}", f"a {NEW_ADDRESS}", f"a {SHUTS_DOWN}"])
def test_the_promises_hold(deed):
    model = ModelWithMoves()
    for faults in ([deed, ""], ["", deed]):
        assert deed[2:] in search(model, faults).events


@pytest.mark.nightly
def test_replacing_a_current_copy_at_once_loses_writes(monkeypatch):
    monkeypatch.setattr(replacing, "BEHIND", CURRENT)
    with pytest.raises(Counterexample, match=LOST):
        search(ModelWithMoves(), ["a has its disk fail", f"b {REPLACED}"], healing=False)


@pytest.mark.nightly
def test_the_replacement_needs_a_host_that_disconnects(monkeypatch):
    real = steps.next_step
    monkeypatch.setattr(steps, "next_step", lambda orders, *rest: real(replace(orders, apart=False), *rest))
    with pytest.raises(Counterexample, match=STUCK):
        search(ModelWithMoves(), [f"b {REPLACED}"])
