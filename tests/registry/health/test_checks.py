"""The checks of full volumes and the notices, and what each reader sees of them."""

import time

import pytest
from msgspec.structs import replace

from tests.problems import seen
from tests.registry.api.operator.helpers import PEERS, server, status
from tests.registry.core import failover
from tests.registry.core.attachments.helpers import fleet, report, take
from tests.registry.core.machine import Machine, fingerprint, node, put_node, volume
from tests.registry.core.standbys import KEY, running
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.api.common.views import encode
from volstore.registry.api.health.report import health_view
from volstore.registry.api.services import service_view
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.lifecycle.commands import ReportCall
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.volume_backups.commands import BackUpVolume
from volstore.registry.health.checks import of_cluster, of_volume, without_notices
from volstore.registry.health.servers.problems import Report
from volstore.registry.health.storage.board import Usage


def kinds(machine):
    return [problem.kind for problem in of_cluster(seen(machine.state, now=machine.clock + 100 * 10**9))]


def measured(usage, mode=WRITE, **more):
    machine = fleet(attaches=False)
    take(machine, "a1", mode)
    report(machine, "n1", "a1")
    found = seen(machine.state, **more)
    found.usage.tell(("p", "ext-v", "n1"), usage, found.clock)
    return found


@pytest.mark.parametrize(
    ("usage", "mode", "expected"),
    [
        (Usage(89, 11, 100), WRITE, []),
        (Usage(90, 10, 100), WRITE, ["volume-nearly-full"]),
        (Usage(95, 5, 100), WRITE, ["volume-full"]),
        (Usage(94, 0, 100), WRITE, ["volume-full"]),  # The rest is reserved for root.
        (Usage(1, 99, 100, 50, 0, 50), WRITE, ["volume-full"]),
        (Usage(100, 0, 100), READ, ["volume-nearly-full"]),
        (Usage(total_bytes=100), WRITE, []),
    ],
)
def test_health_and_the_volume_agree_on_how_full_it_is(usage, mode, expected):
    found = measured(usage, mode)
    own = list(of_volume(found, found.state.volume("default", "v")))
    assert own == list(of_cluster(found))
    assert [problem.kind for problem in own] == [*expected, "no-backup-target"]
    assert health_view(found).healthy is ("volume-full" not in expected)


def test_a_token_learns_that_a_volume_of_another_namespace_is_full_but_not_which():
    health = health_view(measured(Usage(100, 0, 100), may_read=lambda namespace: False))
    assert (health.problems, health.notices) == (["a volume that your token may not read is full"], [])
    assert b"default" not in encode(health)


def test_many_volumes_share_one_notice_which_the_released_fields_lack():
    machine = fleet()
    machine.register(*(volume(f"db{number:03}") for number in range(499)))
    health = health_view(seen(machine.state))
    (notice,) = health.notices
    assert notice.text.startswith("500 volumes (db000, db001, db002 and 497 more) have no backup")
    assert (notice.count, notice.id) == (500, "no-backup-target/default")
    assert (health.healthy, health.details, health.causes, health.warnings) == (True, [], [], [])


def test_a_registry_without_hosts_has_no_notices_once_it_has_a_backup():
    machine, own = Machine(), status("s1", peers=PEERS[:1], last_backup=time.time())
    machine.done(put_node(node("n1", node_plugins={"p": fingerprint()})))
    machine.register(volume("v"))
    assert list(of_cluster(seen(machine.state, asked=own, reports=[Report("s1", own)]))) == []


def test_the_notices_of_backups_lead_to_a_backup():
    saving = SavingFleet()
    saving.create("v")
    assert kinds(saving) == ["no-backup-target"]
    saving.set_up()
    assert kinds(saving) == ["no-backup"]
    saving.save("first")
    assert [problem for problem in of_cluster(seen(saving.state)) if problem.is_notice] == []


def test_a_recovery_does_not_make_health_say_that_there_is_no_backup():
    saving = SavingFleet()
    saving.create("v")
    saving.set_up()
    saving.save("first")
    saving.done(NoteRecovery())
    assert "no-backup" not in kinds(saving)


@pytest.mark.parametrize("automatic", [True, False])
def test_a_service_with_manual_failover_has_a_notice(automatic):
    found = [
        problem for problem in of_cluster(seen(running(automatic=automatic).state)) if problem.kind == "no-failover"
    ]
    assert ["if its host died" in notice.text for notice in found] == ([] if automatic else [True])


def test_a_host_that_is_known_to_be_off_is_only_a_notice():
    machine = fleet()
    machine.done(SetNodeStatus("n2", "down"))
    assert "node-silent" in kinds(machine)
    machine.done(FenceNode("n2", on=True))
    assert kinds(machine) == ["node-off", "no-backup-target"]


def test_a_failing_backup_keeps_its_identity_while_it_retries_gives_up_and_becomes_overdue(monkeypatch):
    saving = SavingFleet()
    saving.create("v")
    saving.set_up()
    stages = {}

    def look(days=0):
        found = of_cluster(seen(saving.state, now=saving.clock + days * 86400 * 10**9))
        stages.update({problem.kind: problem.id for problem in found if not problem.is_notice})

    def fail(operation):
        look()
        return ReportCall(operation.id, operation.attempt, "INTERNAL", "the target is away")

    monkeypatch.setattr(saving, "call", fail)
    saving.done(BackUpVolume("default", "v"))
    saving.live(900)
    look()
    look(days=3)
    assert stages == dict.fromkeys(("operation-fails", "backup-fails", "backup-old"), "backup-fails/default/v")


@pytest.mark.parametrize(("seconds", "attempts"), [(600, 1), (60, 3)])
def test_a_backup_that_has_hung_for_long_is_a_problem_after_one_attempt(monkeypatch, seconds, attempts):
    saving, reported = SavingFleet(), []
    saving.create("v")
    saving.set_up()

    def hang(operation):
        reported.append("operation-fails" in kinds(saving))
        return ReportCall(operation.id, operation.attempt, "INTERNAL", f"restic made no progress for {seconds} s")

    monkeypatch.setattr(saving, "call", hang)
    saving.done(BackUpVolume("default", "v"))
    saving.live(900)
    assert reported.index(True) == attempts


@pytest.mark.parametrize(("used", "expected"), [(90, []), (99, ["volume-full"])])
def test_notifications_get_no_notices_and_search_for_no_unsaved_volumes(monkeypatch, used, expected):
    monkeypatch.delattr("volstore.registry.health.backups.notices.of_all")
    assert [problem.kind for problem in without_notices(measured(Usage(used, 100 - used, 100)))] == expected


@pytest.mark.parametrize(
    ("alive", "away", "at_risk"),
    [("a", "", True), ("ab", "", True), ("ab", "c", True), ("abc", "", False), ("c", "", False)],
)
def test_a_service_cannot_fail_over_if_the_majority_would_die_with_its_host(alive, away, at_risk):
    machine = failover.fleet()
    for host in "ab":
        machine.done(JoinQueue(*KEY, host, "boot", "new run"))
    state = machine.state
    state.put_node(replace(state.node("a"), name="a"))
    members = [server(name, machine={name}, status="alive" if name in alive else "failed") for name in alive + away]
    found = seen(state, members=members)
    for problems in (of_cluster(found), of_volume(found, state.volume(*KEY))):
        assert ("too-few-servers" in [problem.kind for problem in problems]) is at_risk
    assert ("no majority" in service_view(state, members, KEY).why_no_failover) is at_risk
