"""What health says about registry backups, and about a cluster that notifies nobody."""

import pytest

from tests.problems import seen
from tests.registry.api.operator.helpers import status
from tests.registry.core.machine import Machine, volume
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.notify.commands import SetReceivers
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.health import checks
from volstore.registry.health.servers.problems import Report
from volstore.registry.health.servers.status import BackupSchedule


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


def test_a_registry_without_node_agents_is_told_that_it_has_no_backup():
    machine = Machine()
    machine.report("n1")
    assert "no-registry-backup" not in kinds(machine)
    machine.register(volume("v"))
    assert "no-registry-backup" in kinds(machine)


@pytest.mark.parametrize(("data_key", "backup_key"), [("", ""), ("0a", ""), ("", "0b"), ("0a", "0b")])
def test_encrypted_data_needs_a_key_for_its_backups(data_key, backup_key):
    found = kinds(Machine(), data_key=data_key, backup_key=backup_key)
    assert ("registry-backup-needs-key" in found) == ((data_key, backup_key) == ("0a", ""))


def test_a_recovered_cluster_says_that_it_saves_no_backups_until_it_is_resumed():
    machine, schedule = Machine().measured(), BackupSchedule("/backups", 3600, 0)
    machine.done(NoteRecovery())
    assert "backups-paused" not in kinds(machine)
    assert "backups-paused" in kinds(machine, schedule=schedule)
    machine.done(ResumeAfterRestore())
    assert "backups-paused" not in kinds(machine, schedule=schedule)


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
