"""What the removal of a node warns of."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet, wanted
from volstore.registry.api.nodes.endpoints import _volumes_only_on
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.volumes.commands import RegisterVolumes


@pytest.mark.parametrize("is_shared", [False, True])
def test_only_volumes_that_no_other_node_reaches_are_named(is_shared):
    fleet = Fleet(local=True)
    if is_shared:
        fleet.drivers["n2"] = fleet.drivers["n1"]
        fleet.up("n2")
    assert fleet.state.lifecycle.disk_of(fleet.create()).home == "n1"
    fleet.done(DeleteNode("n1"))
    assert _volumes_only_on(fleet.state, "n1") == ([] if is_shared else ["default/v"])


def test_a_second_name_without_a_topology_does_not_silence_the_warning():
    fleet = Fleet(local=True)
    fleet.done(RegisterVolumes((wanted("a", external_id=fleet.create().external_id),)))
    fleet.done(DeleteNode("n1"))
    assert _volumes_only_on(fleet.state, "n1") == ["default/v"]
