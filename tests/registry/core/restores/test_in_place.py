"""A restore brings back what people declared, and leaves alone what mirrors disks and machines."""

from hashlib import sha256

import pytest
from msgspec.structs import replace

from tests.registry.core.kept.conftest import HOUR, WITH_BIN, Site
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import Machine, fingerprint, node
from volstore.registry.backup.differences import differences
from volstore.registry.backup.preview import tried, unlike_the_backup
from volstore.registry.core.belongings import DECLARED, TABLES
from volstore.registry.core.classes.commands import DeleteClass, PutGuardedClass
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.facts.values import own_facts
from volstore.registry.core.kept.commands import RestoreVolume, RevertVolume
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume, ExpandVolume
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.removal import RemoveNode
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.restores.commands import (
    BeginRestore,
    ConfirmNodes,
    NoteRecovery,
    RestoreBackup,
    RestorePiece,
)
from volstore.registry.core.restores.declared import STEPS
from volstore.registry.core.state import State
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import MountOptions

DB = "default", "db"
DELETE = DeleteVolume(*DB, despite_snapshots=True)
EITHER = pytest.mark.parametrize("foreign", [False, True], ids=["own", "foreign"])


@pytest.fixture(params=[False, True], ids=["ids", "ids-are-names"])
def site(request):
    return Site(ids_are_names=request.param)


def replaced(site):
    """Return a backup with OLD in `db`. Since then `db` has become a volume with NEW, and OLD is in `db-old`."""
    site.made("OLD")
    backup = site.backup()
    site.done(DELETE)
    site.made("NEW")
    site.done(RestoreVolume(*DB, new_id="db-old"))
    return backup


def trial(site, backup, command=RestoreBackup):
    return tried([site.backup()], backup, command("r"), site.clock)


def test_every_declared_table_has_a_step():
    declared = sorted(entry.table for entry in TABLES if entry.content is DECLARED)
    assert sorted(table for tables in STEPS for table in tables) == declared, "add a step in restores/declared.py"


@EITHER
@pytest.mark.parametrize("is_mounted", [False, True])
def test_a_name_keeps_the_disk_that_it_has_now(site, foreign, is_mounted):
    backup = replaced(site)
    if is_mounted:
        assert site.take("db", "b1", "n2").status == 200
    for _ in range(2):
        site.back_to(backup, foreign=foreign)
        assert (site.read(), site.read("db-old"), site.kept()) == ("NEW", "OLD", [])
    assert site.take("db", "a1", "n1").status == (409 if is_mounted else 200)


def test_two_names_that_were_swapped_stay_swapped(site):
    site.made("first", "a"), site.made("second", "b")
    backup = site.backup()
    for id in "ab":
        site.done(DeregisterVolume("default", id))
    for old, new in ("ab", "ba"):
        site.done(RestoreVolume("default", old, site.state.kept.named("default", old)[0].volume.external_id, new))
    site.back_to(backup)
    assert (site.read("a"), site.read("b")) == ("second", "first")


def test_a_deregistered_volume_comes_back_with_the_disk_of_its_last_revert(site):
    site.made("monday's")
    site.snapshot("monday")
    backup = site.backup()
    site.ask(RevertVolume(*DB, "monday"))
    site.write("since the revert")
    site.done(DeregisterVolume(*DB))
    site.back_to(backup)
    assert site.read() == "since the revert"


def test_the_tables_that_mirror_the_world_keep_their_bytes(site):
    site.made("rows")
    site.snapshot("monday")
    backup = site.backup()
    site.made("more", "later")
    site.snapshot("tuesday")
    for id in ("db", "later"):
        assert site.take(id, f"of-{id}").status == 200
    site.begun(CreateVolumes((wanted("coming"),)))
    # The restore itself is noted in these tables, and wakes the hosts.
    own = {"failover_pause", "restore_pause", "history", "hosts"}
    own |= {entry.table for entry in TABLES if entry.content is DECLARED}

    def world():
        return {row.table.name: dict(row.table.frames) for row in site.state._stored() if row.table.name not in own}

    before = world()
    site.restore(backup)
    assert world() == before
    site.work()
    assert [volume.in_use for volume in site.state.oldest_volumes()] == [True, True, False]


@pytest.mark.parametrize("is_mounted", [False, True])
def test_a_volume_gets_its_definition_and_its_facts_back(site, is_mounted):
    disk = site.create("db", mount_options=MountOptions("ext4")).external_id
    site.done(SetFacts(*DB, {"snapshot_schedule": "every 6h, kept for 24h"}))
    backup, facts = site.backup(), own_facts(site.state, site.volume("db"))
    changed = wanted("db", external_id=disk, secrets={"key": "wrong"}, mount_options=MountOptions("xfs"))
    site.done(RegisterVolumes((changed,)))
    site.done(SetFacts(*DB, {"snapshot_schedule": "", "failover": "manual"}))
    if is_mounted:
        assert site.take("db").status == 200
    site.back_to(backup)
    volume = site.volume("db")
    assert (volume.secrets, own_facts(site.state, volume), volume.in_use) == ({"key": "hush"}, facts, is_mounted)
    assert volume.mount_options.fs_type == ("xfs" if is_mounted else "ext4")


def test_namespaces_and_classes_come_back_and_newer_ones_go_unless_they_are_needed(site):
    site.done(PutNamespace("old"))
    backup = site.backup()
    site.done(DeleteNamespace("old"))
    site.done(DeleteClass("plain"))
    for name in ("empty", "used"):
        site.done(PutNamespace(name))
        site.done(PutGuardedClass(replace(WITH_BIN, name=name)))
    site.made("rows", class_name="used", namespace="used")
    site.back_to(backup)
    assert [row.name for row in site.state.namespaces()] == ["default", "old", "used"]
    assert sorted(site.state.classes.rows) == ["fast", "plain", "used"]


def test_a_restore_lets_no_container_engine_delete_disks_again(site):
    site.done(PutGuardedClass(replace(WITH_BIN, delete_on_remove=True)))
    backup = site.backup()
    site.done(PutGuardedClass(WITH_BIN))
    site.back_to(backup)
    assert not site.state.classes.get("fast").delete_on_remove


@EITHER
def test_a_removed_node_stays_removed(site, foreign):
    backup = site.backup()
    site.done(RemoveNode("n2"))
    site.restore(backup, foreign=foreign)
    assert [row.id for row in site.state.nodes()] == ["n1"]


def test_a_backup_from_before_a_recovery_is_no_news(site):
    site.made("rows")
    backup = site.backup()
    site.done(NoteRecovery())
    site.done(ConfirmNodes())
    site.hosts_report()
    loss = site.state.attachments.loss
    site.restore(backup, foreign=True)
    assert (site.state.attachments.loss, site.state.attachments.unheard()) == (loss, [])


@pytest.mark.parametrize("has_nodes", [False, True])
def test_a_new_cluster_inherits_disks_snapshots_and_holders(site, has_nodes):
    site.made("rows"), site.made("binned", "gone")
    site.snapshot("monday")
    site.done(DeleteVolume("default", "gone"))
    assert site.take("db", "b1", "n2").status == 200

    class New(Site):
        def up(self, id, **more):
            if has_nodes and id == "n1":
                super().up(id, **more)

    new = New()
    new.driver = site.driver
    new.restore(site.backup(), foreign=True)
    state = State.restored([new.backup()])
    assert (new.read(), new.kept(), len(state.lifecycle.snapshots)) == ("rows", [("gone", "dropped")], 1)
    assert [row.node_id for row in state.attachments.rows] == ["n2"]
    assert state.lifecycle.disk_of(new.volume("db")).class_name == "fast"
    assert new.take("db", "a1", "n1").status == 409


def test_another_clusters_volume_is_kept_if_its_name_is_taken(site):
    site.made("theirs")
    other = site.rebuilt()
    other.pass_(HOUR)
    other.create("db", name="ours")
    other.write("ours")
    other.back_to(site.backup(), foreign=True)
    assert (other.read(), other.kept()) == ("ours", [("db", "dropped")])
    other.done(RestoreVolume(*DB, new_id="theirs"))
    assert other.read("theirs") == "theirs"


def test_before_level_15_a_registry_without_node_agents_became_the_backup():
    machine = Machine(level=14)
    machine.done(ReportNode(reported(node("n1", node_plugins={"p": fingerprint()}))))
    machine.done(RegisterVolumes((wanted("db", external_id="first"),)))
    backup, volumes = b"".join(machine.fsm.capture().chunks()), machine.state.oldest_volumes()
    machine.done(DeregisterVolume(*DB))
    machine.done(RegisterVolumes((wanted("db", external_id="second"), wanted("later", external_id="third"))))
    for command in (BeginRestore("r", len(backup), sha256(backup).digest()), RestorePiece("r", 1, backup)):
        machine.done(command)
    machine.done(RestoreBackup("r"))
    state = machine.state
    assert (state.oldest_volumes(), len(state.kept), len(state.restore_pauses)) == (volumes, 0, 0)


def test_the_preview_says_what_the_restore_does_and_what_it_leaves(site):
    backup = replaced(site)
    site.made("more", "later")
    site.done(DeleteClass("plain"))
    found, before = trial(site, backup), State.restored([site.backup()])
    keeps, stays = unlike_the_backup(found)
    assert keeps.startswith("volume default/db keeps the disk")
    assert keeps.endswith("belongs to volume default/db-old")
    assert stays == "volume default/db-old stays: the backup has its disk under a former name"
    site.restore(backup)
    foreseen = list(differences(found.before, found.after))
    assert foreseen == list(differences(before, site.state))
    assert {("volume", "default/later", "removed"), ("class", "plain", "added")} <= {row[:3] for row in foreseen}


def test_inherited_volumes_hold_their_names_in_a_namespace_that_was_made_before_the_restore(site):
    site.done(PutNamespace("prod"))
    for id in ("kept", "live"):
        site.made("rows", id, namespace="prod")
    site.done(DeregisterVolume("prod", "kept"))
    other = site.rebuilt()
    while other.state.index <= site.state.index:
        other.pass_(1)
    other.done(PutNamespace("prod"))
    other.back_to(site.backup(), foreign=True)
    other.done(DeregisterVolume("prod", "live"))
    assert [other.first_use(id, namespace="prod").status for id in ("kept", "live")] == [409, 409]


def test_a_class_that_has_got_another_plugin_keeps_its_prefix(site):
    site.done(PutGuardedClass(replace(WITH_BIN, name="ssd", plugin_id="former", prefix="ssd-")))
    backup = site.backup()
    site.done(DeleteClass("ssd"))
    site.done(PutGuardedClass(replace(WITH_BIN, name="ssd", prefix="ssd-")))
    site.made("rows", "ssd-db", "ssd")
    site.back_to(backup)
    assert site.state.classes.get("ssd").prefix == "ssd-"


def test_a_newer_volume_that_is_growing_stays_and_gets_its_size(site):
    backup = site.backup()
    site.made("rows")
    site.done(ExpandVolume(*DB, 50))
    site.back_to(backup)
    site.work()
    assert site.volume("db").capacity == 50
