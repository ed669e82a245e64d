"""A volume moves into the tunnel, loses that tunnel, and meets a clone, among the other faults."""

import asyncio

import pytest
from msgspec.structs import replace

from tests.parts import nightly
from tests.simulation.replicas import drbd
from tests.simulation.replicas.servers import in_plain_text
from tests.simulation.replicas.tunnel import PLAIN_TEXT, TunnelSimulation, random_faults
from volstore.registry.core.replicas import doubt


@pytest.mark.parametrize("seed", [*range(5), *nightly(range(5, 100))])
def test_random_faults_lose_no_write_and_never_lead_back_to_plain_text(seed, tmp_path):
    TunnelSimulation(seed, tmp_path).play(random_faults)


async def move_and_lose_the_log(simulation):
    holder = next(computer for computer in simulation.computers if computer.host.primary)
    resyncs = [computer.full_syncs for computer in simulation.computers]
    for deed in (simulation.move_into_tunnel, simulation.lose_log):
        deed()
        for _ in range(60):
            await asyncio.sleep(1)
            assert holder.host.users == drbd.USERS
        assert simulation.model.is_well(simulation.world)
    assert [(each.was_inside, each.full_syncs) for each in simulation.computers] == [(True, count) for count in resyncs]


def test_the_service_runs_on_through_a_move_and_through_a_recovery_that_has_lost_it(tmp_path):
    TunnelSimulation(0, tmp_path).play(move_and_lose_the_log)


@pytest.mark.nightly
def test_the_simulation_notices_a_return_to_plain_text(tmp_path, monkeypatch):
    real = doubt.with_recalled
    monkeypatch.setattr("tests.simulation.replicas.agents.Simulation.model", None)
    monkeypatch.setattr(
        doubt, "with_recalled", lambda *given: replace(row := real(*given), pair=in_plain_text(row.pair))
    )
    with pytest.raises(AssertionError, match=PLAIN_TEXT):
        TunnelSimulation(0, tmp_path).play(move_and_lose_the_log)
