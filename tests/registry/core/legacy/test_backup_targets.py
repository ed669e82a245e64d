"""A backup target that two clusters used before level 12."""

import pytest

from tests.registry.core.volume_backups.two_clusters import V, beside, clean_up, saved_once
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups.commands import BackUpVolume, DeleteBackups


@pytest.mark.parametrize("first", [BackUpVolume(*V), DeleteBackups(*V)])
def test_a_repository_that_two_clusters_had_before_their_upgrade_is_left_by_both(first):
    real = saved_once(11)
    test = beside(real, level=11)
    test.restore(real.backup(), foreign=True)
    test.live(120)
    for fleet in (test, real):
        fleet.done(AdoptLevel(LEVEL))
        fleet.save("after")
    test.finish(first)
    clean_up(test)
    assert real.saved_contents() == ["real", "after", "after"]
