"""Before level 11, an automatic volume may have several writing hosts."""

from tests.registry.core.automatic import WAYS, shared
from tests.registry.core.standbys import claim, problems, takes
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.store.levels import LEVEL


def test_writers_from_before_the_upgrade_stay_and_are_a_problem():
    machine = shared(level=10)
    machine.done(WAYS["setting"])
    takes(machine, "b")
    machine.done(AdoptLevel(LEVEL))
    machine.done(claim("b"))
    assert machine.do(claim("c")).status == 409
    assert "the nodes a, b write it" in problems(machine)["several-writers"]
