import pytest

from tests.registry.core.volume_backups.saving_fleet import SavingFleet


@pytest.fixture
def fleet():
    """It has the volume v, and a target."""
    made = SavingFleet()
    made.create()
    assert made.set_up().state == "done"
    yield made
    assert made.restored().state.digest() == made.state.digest()
