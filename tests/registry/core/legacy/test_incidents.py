"""Before level 12, a volume's history has no failures."""

from tests.registry.core import failover
from tests.registry.core.history.helpers import told
from tests.registry.core.standbys import claim


def test_an_earlier_level_stores_no_failure_and_its_fence_is_still_a_failover():
    machine = failover.begun(failover.fleet(level=11))
    failover.answer(machine)
    machine.done(claim("b"))
    (moved,) = told(machine)
    assert moved.text.endswith("was switched off by its fence device")
