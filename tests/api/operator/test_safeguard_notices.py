"""What health says about registry backups, and about a cluster that notifies nobody."""

import pytest

from tests.api.operator.helpers import PEERS, status
from tests.core.volume_backups.saving_fleet import SavingFleet
from tests.problems import seen
from volstore.api.health import checks
from volstore.api.operator.cluster_admin import BackupSchedule
from volstore.api.operator.health import Report
from volstore.core.attachments.commands import ReportAttachments
from volstore.core.facts.commands import SetFacts
from volstore.core.notify.commands import SetReceivers
from volstore.core.standbys.commands import JoinQueue


def kinds(fleet, **of_server):
    found = checks.of_cluster(seen(fleet.state, reports=[Report("s1", status("s1", **of_server))]))
    return {problem.kind for problem in found}


def test_a_registry_backup_is_missed_only_while_a_volume_has_no_backups_of_its_own():
    fleet = SavingFleet()
    assert "no-registry-backup" not in kinds(fleet)
    fleet.create()
    assert "no-registry-backup" in kinds(fleet)
    assert "no-registry-backup" not in kinds(fleet, last_backup=1.0)
    fleet.set_up()
    assert "no-registry-backup" not in kinds(fleet)
    fleet.done(SetFacts("default", "v", {"backup_schedule": "off"}))
    assert "no-registry-backup" in kinds(fleet)
    fleet.save("rows")
    assert "no-registry-backup" not in kinds(fleet)


@pytest.mark.parametrize(
    ("place", "of_server", "is_exposed"),
    [
        ("s3://backups/volstore", {"peers": PEERS[:1]}, True),
        ("s3://backups/volstore", {"backup_key": "0a"}, False),
        ("/mnt/shared", {}, True),
        ("/var/backups", {"peers": PEERS[:1]}, False),
    ],
)
def test_registry_backups_with_secrets_must_not_leave_the_host_unencrypted(place, of_server, is_exposed):
    fleet, schedule = SavingFleet(), BackupSchedule(place, 3600, 0, None, "", ())
    assert "registry-backup-unencrypted" not in kinds(fleet, schedule=schedule, **of_server)
    fleet.set_up()
    assert ("registry-backup-unencrypted" in kinds(fleet, schedule=schedule, **of_server)) == is_exposed


@pytest.mark.parametrize("cure", [SetReceivers(url="http://127.0.0.1:1/topic"), SetReceivers(off=True)])
def test_a_cluster_with_a_service_is_told_that_it_notifies_nobody(cure):
    fleet = SavingFleet()
    fleet.create()
    assert "no-notifications" not in kinds(fleet)
    fleet.done(ReportAttachments("n1", "boot", fleet.state.index))
    fleet.done(JoinQueue("default", "v", "n1", "boot", "run"))
    assert "no-notifications" in kinds(fleet)
    assert "no-notifications" not in kinds(fleet, notify_program=True)
    fleet.done(cure)
    assert "no-notifications" not in kinds(fleet)
