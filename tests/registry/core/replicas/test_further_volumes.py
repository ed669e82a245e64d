"""A failover promotes each volume of a service once."""

import pytest

from tests.registry.core.replicas.cluster import KEY, create, replicated
from volstore.protocol.replicas import IN_STEP, PARTED, TAKE_OVER
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.commands import AskAboutCopy
from volstore.registry.core.replicas.demand import is_wanted
from volstore.registry.core.standbys.commands import JoinQueueWithOthers
from volstore.registry.core.store.levels import LEVEL


@pytest.mark.parametrize("level", [12, LEVEL])
def test_a_further_volume_stays_wanted_between_its_takeover_and_its_claim(level):
    machine = replicated(level)
    further, rows = create(machine, "w", on="a,b").key, machine.state.replicas

    def ask(key, node, request):
        pair = rows.get(key).pair
        machine.done(AskAboutCopy(*key, node, pair.sides(node)[0].id, pair.epoch, request))

    for node in "ab":
        ask(further, node, IN_STEP)
    machine.done(SetNodeStatus("a", "down"))
    machine.done(JoinQueueWithOthers(*KEY, "b", "boot", "run", ("w",)))
    for row in list(rows):
        for request in (TAKE_OVER, PARTED):
            ask(row.key, "b", request)
    assert is_wanted(machine.state, rows.get(further), "b")
    machine.done(ClaimVolume(*KEY, "b", WRITE))
    assert is_wanted(machine.state, rows.get(further), "b") == (level == LEVEL)
