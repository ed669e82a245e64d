"""A forced deregister must not end the claim of an allocation that may still write."""

import pytest

from tests.registry.core.machine import allocation, claim_volume, machine_with_plugin, volume
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.commands import DetachVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.store import levels
from volstore.registry.core.volumes.commands import DeregisterVolume

FORCED = DeregisterVolume("default", "db", force=True)


def with_lost_writer(level):
    machine = machine_with_plugin(level)
    machine.register(volume("db", access_mode="single-node-writer"))
    machine.done(PutAllocations((allocation("a1", node_id="n1"),)))
    machine.done(claim_volume("default", "db", "a1", WRITE))
    machine.done(PutAllocations((allocation("a1", node_id="n1", client_status="lost"),)))
    return machine


@pytest.mark.parametrize(("level", "status"), [(15, 200), (levels.FORCE_SPARES_LOST_CLAIMS, 409)])
def test_a_lost_allocations_claim_stops_a_forced_deregister(level, status):
    assert with_lost_writer(level).do(FORCED).status == status


def test_the_refusal_names_the_detach_that_lets_the_deregister_through():
    machine = with_lost_writer(levels.LEVEL)
    assert "volstore volume detach db n1" in machine.do(FORCED).text
    machine.done(DetachVolume("default", "db", "n1"))
    machine.done(FORCED)
