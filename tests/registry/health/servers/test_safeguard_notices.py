"""What health says about registry backups, and about a cluster that notifies nobody."""

import time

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
from volstore.registry.health.servers import registry_backups
from volstore.registry.health.servers.problems import Report
from volstore.registry.health.servers.status import BackupSchedule

HOUR = 3600


def kinds(fleet, **of_server):
    found = checks.of_cluster(seen(fleet.state, reports=[Report("s1", status("s1", **of_server))]))
    return {problem.kind for problem in found}


def test_a_registry_backup_is_missed_only_while_a_volume_has_no_backups_of_its_own():
    fleet = SavingFleet()
    assert "no-registry-backup" not in kinds(fleet)
    fleet.create()
    assert "no-registry-backup" in kinds(fleet)
    assert "no-registry-backup" not in kinds(fleet, last_backup=time.time() - 47 * HOUR)
    assert "no-registry-backup" in kinds(fleet, last_backup=time.time() - 49 * HOUR)
    fleet.set_up()
    assert "no-registry-backup" not in kinds(fleet)
    fleet.done(SetFacts("default", "v", {"backup_schedule": "off"}))
    assert "no-registry-backup" in kinds(fleet)
    fleet.save("rows")
    assert "no-registry-backup" not in kinds(fleet)


@pytest.mark.parametrize(
    ("servers", "has_stopped"),
    [
        ([{"timer_backup": 97.1 * HOUR}], False),
        ([{"timer_backup": 96.9 * HOUR}], True),
        ([{"timer_backup": 0.0, "last_backup": 100 * HOUR}], True),
        ([{"timer_backup": 0.0, "started": 99.9 * HOUR}], False),
        ([{"timer_backup": 0.0}, {"timer_backup": 99 * HOUR}], False),
        ([{"timer_backup": 0.0}, {"schedule": BackupSchedule("/b", 24 * HOUR, 0, last=80 * HOUR)}], False),
        ([{"timer_backup": 0.0}, {"schedule": BackupSchedule("/b", HOUR, 0, last=80 * HOUR)}], True),
        ([{"last_backup": HOUR}], False),
    ],
)
def test_the_timers_have_stopped_if_none_has_stored_a_file_for_three_hours(servers, has_stopped):
    found = registry_backups.stopped([status("s", **fields) for fields in servers], 100 * HOUR)
    assert len(list(found)) == has_stopped


def test_stopped_timers_are_a_problem_of_the_cluster():
    assert "registry-backups-stopped" in kinds(Machine(), timer_backup=0.0, started=1.0)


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
