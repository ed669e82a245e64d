"""Who saves a disk that changed its namespace before level 12."""

import pytest

from tests.registry.core.machine import fsm_at
from tests.registry.core.volume_backups.namespaces import DISK, GIVE_UP, MOVED, name, scheduled_after, site
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.lifecycle.disks import lives


@pytest.mark.parametrize("has_nodes", [True, False])
def test_a_move_in_the_registry_backup_of_an_earlier_release_counts(has_nodes):
    old = site(11)
    scheduled_after(old, *GIVE_UP, name(*MOVED))
    new = SavingFleet(old.places)
    if not has_nodes:
        new.fsm = fsm_at()
        new.measured()
    new.restore(old.backup(), foreign=True)
    assert (scheduled_after(new), lives.owner(new.state, "p", DISK)) == ([MOVED], "prod")
