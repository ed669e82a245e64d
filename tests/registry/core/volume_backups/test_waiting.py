"""A job that has had to wait begins once nothing is in its way, even in a cluster in which nothing else happens."""

import pytest

from tests.registry.core.lifecycle.fleet import NODES
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.standbys.commands import JoinQueue, LeaveQueue
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups.commands import BackUpVolume
from volstore.registry.core.volume_backups.jobs import AFTER_YIELDING

pytestmark = pytest.mark.parametrize(("level", "expected"), [(11, "queued"), (LEVEL, "assigned")])


def waiting_for_a_service(level):
    """Return a fleet, and the ID of a backup that has given way to a standby and whose pause is over."""
    fleet = SavingFleet(level=level)
    fleet.create()
    fleet.set_up()
    for node in NODES:
        fleet.done(ReportAttachments(node, "boot", fleet.state.index))
    id = fleet.begun(BackUpVolume("default", "v"))
    fleet.done(JoinQueue("default", "v", "n1", "boot", "run"))
    fleet.pass_(AFTER_YIELDING)
    job = fleet.operation(id)
    assert (job.state, job.attempt, job.not_before) == ("queued", 1, 0)
    return fleet, id


def test_a_backup_begins_as_soon_as_the_standby_leaves(level, expected):
    fleet, id = waiting_for_a_service(level)
    fleet.done(LeaveQueue("default", "v", "n1", "run"))
    assert fleet.operation(id).state == expected


def test_any_other_wait_ends_with_the_next_step_of_log_time(level, expected):
    """A service that joins the backup's own mount causes no report of mounts, which would assign the job."""
    fleet, id = waiting_for_a_service(level)
    assert fleet.take().status == 200
    fleet.pass_(1)
    assert fleet.operation(id).state == expected
