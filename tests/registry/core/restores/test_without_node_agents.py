"""A restore in a registry whose nodes, allocations and claims come from a scheduler."""

from hashlib import sha256

import pytest
from msgspec.structs import astuple

from tests.registry.core.acl.access import do_as, put_policy, put_token
from tests.registry.core.machine import Machine, allocation, claim_volume, grant_token, volume
from tests.registry.core.restores.helpers import backup_of, restore, stage
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.backup.preview import tried, unlike_the_backup
from volstore.registry.core.acl.commands import DeleteAclPolicy, DeleteAclToken, PutAclPolicy, PutAclRole
from volstore.registry.core.acl.methods import PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import Caller, MethodConfig
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.commands import ClaimAfterRestore
from volstore.registry.core.claims.named import ClaimByName
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.failover.commands import PauseFailover, ResumeAfterRestore
from volstore.registry.core.kept import making_room
from volstore.registry.core.kept.commands import RestoreVolume
from volstore.registry.core.lifecycle.disks.lives import in_remade_namespace
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.restores import pause
from volstore.registry.core.restores.commands import NoteRecovery, RestoreAsPreviewed, RestoreBackup
from volstore.registry.core.restores.preview_digest import digest_of
from volstore.registry.core.store import levels, tombstones
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.health.services.failover import of_failover
from volstore.registry.health.wording import for_people


def registry(*volumes, **more):
    machine = Machine(**more)
    for id in ("n1", "n2"):
        machine.report(id)
    for id in volumes:
        machine.register(volume(id, access_mode="single-node-writer"))
    return machine


def writes(machine, volume_id, node_id):
    """Whether a new allocation on the node gets a claim to write."""
    id = f"{volume_id}-on-{node_id}"
    machine.done(PutAllocations((allocation(id, node_id=node_id, job_id=id),)))
    return machine.do(claim_volume("default", volume_id, id, WRITE)).status == 200


@pytest.mark.parametrize(("level", "second_writer"), [(15, False), (14, True)])
def test_a_claim_that_is_newer_than_the_backup_stays(level, second_writer):
    machine = registry("db", level=level)
    backup = backup_of(machine)
    assert writes(machine, "db", "n1")
    restore(machine, backup)
    assert writes(machine, "db", "n2") == second_writer


def test_a_newer_volume_stays_only_if_it_is_claimed():
    machine = registry()
    backup = backup_of(machine)
    machine.register(volume("used"))
    machine.register(volume("idle"))
    assert writes(machine, "used", "n1")
    restore(machine, backup)
    assert [row.id for row in machine.state.oldest_volumes()] == ["used"]


def test_a_removed_node_and_its_claims_do_not_come_back():
    machine = registry("db")
    assert writes(machine, "db", "n1")
    backup = backup_of(machine)
    machine.done(
        PutAllocations((allocation("db-on-n1", job_id="db-on-n1", client_status="complete", desired_status="stop"),))
    )
    machine.done(DeregisterVolume("default", "db", force=True))
    machine.done(DeleteNode("n1"))
    restore(machine, backup)
    assert (machine.state.node("n1"), machine.state.volume("default", "db").in_use) == (None, False)
    assert (pause.reason(machine.state), pause.only_reads(machine.state)) == (pause.RESTORED, False)


@pytest.mark.parametrize("registered", [(), ("db",)])
def test_another_clusters_backup_adds_its_claims_to_the_present_ones(registered):
    lost, new = registry("db", "logs"), registry("logs", *registered)
    assert writes(lost, "db", "n1")
    assert writes(new, "logs", "n1")
    stage(new, backup_of(lost))
    new.done(RestoreBackup("r", foreign=True, hosts_checked=True))
    assert new.restored().fsm.digest() == new.fsm.digest()
    restore(new, backup_of(new))
    assert pause.only_reads(new.restored().state)
    new.done(ResumeAfterRestore())
    assert (writes(new, "db", "n2"), writes(new, "logs", "n2")) == (False, False)


@pytest.mark.parametrize("way", ["restored", "recovered"])
def test_a_cluster_that_may_lack_claims_gives_no_claims_until_it_is_resumed(way):
    lost = registry("db", "named", "logs")
    assert writes(lost, "logs", "n1")
    new = Machine() if way == "restored" else lost.restored()
    if way == "restored":
        stage(new, backup_of(lost))
        new.done(RestoreBackup("r", foreign=True))
    else:
        new.done(NoteRecovery())
    assert writes(lost, "db", "n1")  # The new cluster never learns of this claim.

    by_name = ClaimByName("default", "named", "program", WRITE)
    assert (writes(new, "db", "n2"), writes(new, "logs", "n1")) == (False, False)
    (problem,) = of_failover(new.state)
    assert problem.text.endswith("volstore operator failover resume --after-restore")
    refused = new.do(by_name)
    assert (refused.status, for_people(new.state, refused.text)) == (409, f"unschedulable: {problem.text}")
    new.done(ResumeAfterRestore())
    assert (writes(new, "logs", "n2"), writes(new, "logs", "n1")) == (False, True)
    assert (writes(new, "db", "n2"), new.do(by_name).status, list(of_failover(new.state))) == (True, 200, [])


def test_a_restore_into_the_same_cluster_holds_no_claim_up():
    machine = registry("db")
    restore(machine, backup_of(machine))
    assert (writes(machine, "db", "n1"), list(of_failover(machine.state))) == (True, [])


def test_a_volume_that_a_restore_removes_is_in_the_bin_with_its_secrets():
    machine = registry("db")
    backup = backup_of(machine)
    machine.register(volume("newer", secrets={"key": "k"}))
    restore(machine, backup)
    machine.done(RestoreVolume("default", "newer"))
    assert machine.volume("newer").secrets == {"key": "k"}


def test_a_volume_that_the_bin_has_forgotten_comes_back_with_the_backup(monkeypatch):
    monkeypatch.setattr(making_room, "NEWEST", 2)
    monkeypatch.setattr(making_room, "AT_ONCE", 2)
    ids = ["a", "b", "c", "d"]
    machine = registry(*ids)
    machine.done(DeregisterVolume("default", "a"))
    machine.done(RestoreVolume("default", "a"))
    backup = backup_of(machine)
    for id in ids:
        machine.done(DeregisterVolume("default", id))
    assert not machine.state.kept.named("default", "a")
    restore(machine, backup)
    assert sorted(row.id for row in machine.state.oldest_volumes()) == ids


def with_new_tenant():
    """A registry whose namespace `team` was deleted and made again, and a backup from the former tenant's time."""
    machine = registry()
    machine.done(PutNamespace("team", "former"))
    machine.done(RegisterVolumes([volume(id, namespace="team", secrets={"key": "former"}) for id in ("db", "logs")]))
    backup = backup_of(machine)
    for id in ("db", "logs"):
        machine.done(DeregisterVolume("team", id))
    machine.done(DeleteNamespace("team"))
    machine.done(PutNamespace("team", "new"))
    return machine, backup


def keys_after(machine, backup, *, keep_access=True):
    stage(machine, backup)
    machine.done(RestoreBackup("r", keep_access=keep_access))
    return {row.id: row.secrets["key"] for row in machine.state.oldest_volumes()}


def test_a_new_namespace_of_the_same_name_gets_nothing_of_the_former_tenants():
    machine, backup = with_new_tenant()
    machine.done(RegisterVolumes([volume(id, namespace="team", secrets={"key": "new"}) for id in ("db", "own")]))
    trial = tried([backup_of(machine)], backup, RestoreBackup("r", keep_access=True), machine.clock)
    (said,) = unlike_the_backup(trial)
    assert said.startswith("namespace team and its volumes stay as they are")
    for _ in range(2):
        assert keys_after(machine, backup) == {"db": "new", "own": "new"}
    assert machine.state.namespace("team").description == "new"


def give_policy(machine, name, namespace="team"):
    rules = f'namespace "{namespace}" {{ policy = "write" }}'
    machine.done(PutAclPolicy(name, "", rules, parse_policy(rules)))


def give_token(machine, name, namespace="team"):
    give_policy(machine, name, namespace)
    machine.done(grant_token(name, sha256(name.encode()).digest(), name, "client", (name,)))


@pytest.mark.parametrize("is_remembered", [True, False])
def test_the_tokens_of_a_later_namespace_that_is_gone_too_get_nothing_of_the_former_tenants(is_remembered, monkeypatch):
    if not is_remembered:
        monkeypatch.setattr(tombstones, "KEPT", 1)
    machine, backup = with_new_tenant()
    give_token(machine, "stranger")
    give_token(machine, "monitoring", "*")
    machine.done(DeleteNamespace("team"))
    trial = tried([backup_of(machine)], backup, RestoreBackup("r", keep_access=True), machine.clock)
    (said,) = unlike_the_backup(trial)
    assert said.startswith("namespace team and its volumes don't come back")
    assert said.endswith("take those rights away, and restore again: token stranger")
    for _ in range(2):
        assert (keys_after(machine, backup), machine.state.namespace("team")) == ({}, None)
    machine.done(DeleteAclToken("stranger"))
    assert keys_after(machine, backup) == {"db": "former", "logs": "former"}


def give_login(machine, bind_type, bind_name, selector="", *, new=True):
    machine.done(PutAuthMethod("m", "JWT", "local", 3600 * 10**9, MethodConfig(), b"key"))
    machine.done(PutBindingRule("rule", "", "m", selector, bind_type, bind_name, new))


@pytest.mark.parametrize(
    ("policy", "login", "named"),
    [
        ("anonymous", None, "policy anonymous"),
        ("of-team", ("policy", "of-team"), "binding rule rule (policy of-team)"),
        ("of-team", ("policy", "of-${value.group}"), "binding rule rule (policy of-team)"),
        ("of-team", ("role", "staff"), "binding rule rule (role staff)"),
    ],
)
def test_a_later_owners_callers_without_a_token_get_nothing_of_the_former_tenants(policy, login, named):
    machine, backup = with_new_tenant()
    give_policy(machine, policy)
    machine.done(PutAclRole("role-id", "staff", "", (policy,), True))
    if login:
        give_login(machine, *login)
    machine.done(DeleteNamespace("team"))
    trial = tried([backup_of(machine)], backup, RestoreBackup("r", keep_access=True), machine.clock)
    (said,) = unlike_the_backup(trial)
    assert said.endswith(f"restore again: {named}")
    assert keys_after(machine, backup) == {}
    machine.done(DeleteAclPolicy(policy))
    assert keys_after(machine, backup) == {"db": "former", "logs": "former"}


@pytest.mark.parametrize(("selector", "comes_back"), [("", True), ('"others" in list.groups', False)])
def test_logins_and_anonymous_rights_that_the_backup_has_too_keep_no_namespace_away(selector, comes_back):
    machine = registry()
    machine.done(PutNamespace("team"))
    give_policy(machine, "anonymous")
    give_policy(machine, "of-team")
    give_login(machine, "policy", "of-${value.group}")
    backup = backup_of(machine)
    for command in (DeleteNamespace("team"), PutNamespace("team"), DeleteNamespace("team")):
        machine.done(command)
    give_policy(machine, "unbound")
    give_policy(machine, "of-all", "*")
    give_login(machine, "policy", "of-${value.group}", selector, new=False)
    keys_after(machine, backup)
    assert (machine.state.namespace("team") is not None) == comes_back


@pytest.mark.parametrize("is_remembered", [True, False])
def test_a_namespace_that_was_deleted_once_comes_back_for_its_own_tokens(is_remembered, monkeypatch):
    if not is_remembered:
        monkeypatch.setattr(tombstones, "KEPT", 1)
    machine = registry()
    machine.done(PutNamespace("team", "former"))
    machine.done(RegisterVolumes([volume("db", namespace="team", secrets={"key": "former"})]))
    give_token(machine, "older")
    backup = backup_of(machine)
    if is_remembered:
        give_token(machine, "newer")
    machine.done(DeregisterVolume("team", "db"))
    machine.done(DeleteNamespace("team"))
    assert keys_after(machine, backup) == {"db": "former"}


@pytest.mark.parametrize("is_remembered", [True, False])
@pytest.mark.parametrize("keep_access", [True, False])
def test_the_former_tenant_gets_nothing_of_a_later_namespace_that_is_gone(keep_access, is_remembered, monkeypatch):
    if not is_remembered:
        monkeypatch.setattr(tombstones, "KEPT", 1)
    machine, backup = with_new_tenant()
    for id in ("db", "own"):
        machine.done(RegisterVolumes([volume(id, namespace="team", external_id=f"new-{id}", secrets={"key": "new"})]))
        machine.done(DeregisterVolume("team", id))
    machine.done(DeleteNamespace("team"))
    trial = tried([backup_of(machine)], backup, RestoreBackup("r", keep_access=keep_access), machine.clock)
    (said,) = unlike_the_backup(trial)
    assert said.startswith("volume team/db gets the backup's disk")
    assert 'newer disk "new-db"' in said
    assert keys_after(machine, backup, keep_access=keep_access) == {"db": "former", "logs": "former"}
    hidden = {row.volume.external_id: in_remade_namespace(machine.state, row) for row in machine.state.kept}
    assert hidden == {"new-db": True, "new-own": True}


def test_a_namespace_that_was_deleted_once_comes_back_with_its_last_disks_and_its_bin():
    machine = registry()
    machine.done(PutNamespace("team"))
    machine.done(RegisterVolumes([volume("db", namespace="team", secrets={"key": "first"})]))
    backup = backup_of(machine)
    machine.done(DeregisterVolume("team", "db"))
    machine.done(RegisterVolumes([volume("db", namespace="team", external_id="next", secrets={"key": "next"})]))
    machine.done(DeregisterVolume("team", "db"))
    machine.done(DeleteNamespace("team"))
    assert keys_after(machine, backup) == {"db": "next"}
    assert [in_remade_namespace(machine.state, row) for row in machine.state.kept] == [False]


@pytest.mark.parametrize("way", ["with the backup's tokens", "without the new namespace"])
def test_the_former_tenants_volumes_come_back_on_request(way):
    machine, backup = with_new_tenant()
    if keep_access := way == "without the new namespace":
        machine.done(DeleteNamespace("team"))
    assert keys_after(machine, backup, keep_access=keep_access) == {"db": "former", "logs": "former"}


def test_only_a_management_token_can_make_an_allocations_lost_claim_again():
    machine = registry("db")
    put_policy(machine, "mounts", 'namespace "default" { policy = "write" }\nplugin { policy = "read" }')
    put_token(machine, "scheduler", "mounts")
    put_token(machine, "owner")
    machine.done(NoteRecovery())
    machine.done(PutAllocations((allocation("a1", node_id="n1"),)))
    claim = claim_volume("default", "db", "a1", WRITE)
    assert do_as(machine, Caller("owner"), ClaimByName("default", "db", "program", WRITE)).status == 409
    assert [do_as(machine, Caller(name), claim).status for name in ("scheduler", "owner")] == [409, 409]
    again = ClaimAfterRestore(*astuple(claim))
    assert [do_as(machine, Caller(name), again).status for name in ("scheduler", "owner")] == [403, 200]
    machine.done(ResumeAfterRestore())
    assert not writes(machine, "db", "n2")


@pytest.mark.parametrize(("level", "status"), [(15, 200), (levels.RESUMES_SPARE_RESTORES, 409)])
def test_the_end_of_a_maintenance_does_not_end_the_pause_after_a_recovery(level, status):
    machine = registry("db", level=level)
    machine.done(NoteRecovery())
    machine.done(PauseFailover(True, "new switches"))
    resumed = machine.do(PauseFailover(False))
    assert (resumed.status, "resume --after-restore" in resumed.text) == (status, status == 409)
    assert writes(machine, "db", "n1") == (status == 200)


@pytest.mark.parametrize(
    ("saved_at", "level", "statuses"),
    [(15, 15, [200, 200]), (15, 16, [409, 409]), (9, 16, [409, 409]), (7, 16, [409, 200])],
)
def test_a_management_tokens_ordinary_claim_after_a_restore_to_new_servers(saved_at, level, statuses):
    old = registry("db", "logs")
    old.done(PutAllocations((allocation("saved", node_id="n1"),)))
    old.state.level = saved_at
    new = Machine(level)
    put_token(new, "owner")
    stage(new, backup_of(old))
    new.done(RestoreBackup("r", keep_access=True, foreign=True, hosts_checked=True))
    new = new.restored()
    new.done(PutAllocations((allocation("later", node_id="n2"),)))
    claims = claim_volume("default", "db", "later", WRITE), claim_volume("default", "logs", "saved", WRITE)
    assert [do_as(new, Caller("owner"), claim).status for claim in claims] == statuses


@pytest.mark.parametrize(
    ("meanwhile", "keep_access", "status"),
    [
        (
            lambda machine: machine.register(volume("db", access_mode="single-node-writer", secrets={"a": "b"})),
            True,
            409,
        ),
        (lambda machine: machine.register(volume("new")), True, 409),
        (lambda machine: machine.done(SetFacts("default", "db", {"backup_schedule": "off"})), True, 409),
        (lambda machine: machine.done(DeregisterVolume("default", "db")), True, 409),
        (lambda machine: machine.done(PutNamespace("team")), True, 409),
        (lambda machine: put_token(machine, "login"), False, 409),
        (lambda machine: put_token(machine, "login"), True, 200),
        (lambda machine: writes(machine, "db", "n1"), True, 200),
        (lambda machine: machine.report("n3"), True, 200),
    ],
)
def test_a_restore_undoes_only_what_its_preview_has_seen(meanwhile, keep_access, status):
    machine = registry("db")
    backup = backup_of(machine)
    trial = tried([backup], backup, RestoreBackup("r", keep_access), machine.clock)
    assert meanwhile(machine) is not False
    stage(machine, backup)
    restored = machine.do(RestoreAsPreviewed("r", keep_access, digest=digest_of(trial.before, keep_access=keep_access)))
    assert (restored.status, bool(pause.reason(machine.state))) == (status, status == 200)
