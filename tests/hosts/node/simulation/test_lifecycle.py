"""The rules of mounts hold while volumes come and go, and a delete that checks nothing is noticed."""

import pytest

from tests.hosts.node.simulation.lifecycle import LifecycleWorld
from volstore.registry.core.lifecycle.actions import deleting


@pytest.mark.parametrize("seed", [1, 3])
def test_the_rules_hold_with_creates_snapshots_and_deletes(seed):
    world = LifecycleWorld(seed)
    assert world.run(1200) == ""
    assert world.effects.keys() == {"CreateVolume", "DeleteVolume", "CreateSnapshot", "DeleteSnapshot"}
    listed = {one.external_id for one in world.volumes()} | {one.external_id for one in world.state.lifecycle.leaked()}
    assert world.driver.disks.keys() <= listed


@pytest.mark.nightly
def test_a_delete_of_a_disk_in_use_is_noticed(monkeypatch):
    monkeypatch.setattr(deleting, "in_use", lambda state, volume: "")
    assert LifecycleWorld(3).run(1200).startswith("no disk is deleted under a host")
