"""A volume that is recovered under its own name in a new cluster gets its settings back."""

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import NODES
from tests.registry.core.volume_backups.saving_fleet import ADDRESS, SavingFleet
from volstore.protocol.backup_jobs import INHERITANCE, INHERITED, PASSWORD
from volstore.registry.api.volume_backups.recovered import notes
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.facts.values import own_facts
from volstore.registry.core.failover.device_commands import SetFenceDevice
from volstore.registry.core.failover.rows import Switch
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume
from volstore.registry.core.schedules.rows import Schedule
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups import commands, recovering
from volstore.registry.core.volumes.rows import Volume

DAY, V, KEY = 24 * 3600 * 10**9, ("default", "v"), {PASSWORD: "drawn"}
OWN = {"backup_exclude": "/cache", "backup_schedule": "every 1h, kept for 168h", "failover": "automatic"}
OWN |= {"protected": "true"}
RECOVER = commands.CreateFromBackup(*V, "v")


def cluster(places=None, level=LEVEL, **of_class):
    fleet = SavingFleet(places, begun_later=7 * (places is not None), level=level)
    fleet.done(PutGuardedClass(GuardedClass(name="c", plugin_id="p", default_size=5, **of_class)))
    for node_id in NODES:  # Otherwise no node may mount an automatic volume.
        fleet.done(SetFenceDevice(node_id, Switch(program="fence_apc", options={"plug": node_id})))
    return fleet


def create(fleet):
    fleet.finish(CreateVolumes((Volume("v"),), classes={V: "c"}))


def lost(facts=OWN, tuning=None, **of_class):
    """Returns the target that a lost cluster has left."""
    fleet = cluster(**of_class)
    create(fleet)
    fleet.set_up()
    fleet.done(SetFacts(*V, facts))
    fleet.done(commands.TuneBackups("default", **tuning or {}))
    fleet.save("rows")
    return fleet.places


def rebuilt(places, *, read_only=False, level=LEVEL):
    fleet = cluster(places, level)
    fleet.finish(commands.SetUpBackupsWithMode("default", address=ADDRESS, secrets=KEY, read_only=read_only))
    return fleet


def restored(fleet, command=RECOVER):
    """The volume's facts after the restore, and what the user is told."""
    done = fleet.finish(command)
    assert (done.state, fleet.read(command.id)) == ("done", "rows")
    assert fleet.restored().state.digest() == fleet.state.digest()
    return own_facts(fleet.state, fleet.volume(command.id)), " ".join(notes(fleet.state, done))


def dated(places, time):
    """Give the only backup this time. A fleet's clock begins at 1,700,000,000."""
    (folder,) = places[ADDRESS].folders.values()
    folder.backups = {id: (replace(backup, time=time), content) for id, (backup, content) in folder.backups.items()}
    return places


def change_record(places, change):
    (folder,) = places[ADDRESS].folders.values()
    (definition,) = folder.definitions.values()
    change(definition)


def test_the_volumes_own_settings_come_back_and_count():
    fleet = rebuilt(lost())
    facts, told = restored(fleet)
    assert facts == OWN
    assert ('protected = "true"' in told, "service install" in told, "haven't" in told) == (True, True, False)
    fleet.live(3600)
    assert fleet.given[-1].exclude == ("/cache",)


@pytest.mark.parametrize("is_there", [False, True])
def test_labels_come_back(is_there):
    old = cluster()
    labelling = {V: {"meta": '{"owner":"billing"}'}}
    old.finish(RegisterWithFacts(CreateVolumes((Volume("v"),), classes={V: "c"}), labelling))
    old.set_up()
    old.save("rows")
    fleet = rebuilt(dated(old.places, 1_600_000_000))
    if is_there:
        create(fleet)
    restored(fleet, commands.RevertToBackup(*V, "v") if is_there else RECOVER)
    assert fleet.volume("v").meta == {"owner": "billing"}


@pytest.mark.parametrize("meta", [["a"], {"a": 1}, {"": "a"}])
def test_invalid_labels_in_a_record_are_left_out(meta):
    places = lost()
    change_record(places, lambda definition: definition.update(Meta=meta))
    fleet = rebuilt(places)
    assert (restored(fleet)[0], fleet.volume("v").meta) == (OWN, {})


def test_what_the_volume_inherited_becomes_its_own_so_that_nothing_is_pruned_earlier():
    tuning = {"keep": 90 * DAY, "thinning": "12 monthly", "at": 4 * 3600}
    facts, told = restored(rebuilt(lost({}, tuning, protected=True, failover="automatic")))
    assert facts == {
        "backup_schedule": "every 24h, kept for 2160h",
        "backup_thinning": "12 monthly",
        "failover": "automatic",
        "protected": "true",
    }
    options = "--every=24h --keep=2160h --keep-daily=0 --keep-weekly=0 --keep-monthly=12 --at=04:00"
    assert f"`TZ=UTC volstore volume backup schedule {options}`" in told


def test_a_volume_goes_on_following_a_class_and_a_namespace_that_are_as_before():
    assert restored(rebuilt(lost({})))[0] == {}


@pytest.mark.parametrize(
    ("id", "how"), [("copy", {}), ("v", {"read_only": True}), ("v", {"level": 12})], ids=["copy", "rehearsal", "level"]
)
def test_only_a_recovery_gets_the_settings(id, how):
    assert restored(rebuilt(lost(), **how), commands.CreateFromBackup("default", id, "v")) == ({}, "")


def test_a_volume_that_was_created_too_early_gets_them_with_its_first_revert_only():
    fleet = rebuilt(dated(lost(), 1_600_000_000))
    create(fleet)
    fleet.done(SetFacts(*V, {"backup_exclude": "/tmp"}))
    facts, told = restored(fleet, revert := commands.RevertToBackup(*V, "v"))
    assert facts == OWN | {"backup_exclude": "/tmp"}
    assert 'another plugin: backup_exclude = "/cache"' in told
    fleet.done(SetFacts(*V, dict.fromkeys(OWN, "")))
    assert restored(fleet, revert) == ({}, "")


def test_the_record_of_an_earlier_release_has_only_the_volumes_own_settings():
    change_record(places := lost(), lambda definition: definition.pop(INHERITANCE))
    facts, told = restored(rebuilt(places))
    assert (facts, "that backups stay long enough" in told) == (OWN, True)


def test_a_setting_that_can_not_come_back_is_named_and_fails_no_restore():
    odd = {"BackupThinning": "often", "SnapshotSchedule": "every 1h, kept for 2h", "PluginID": "other"}
    change_record(places := lost(), lambda definition: definition.update(odd))
    facts, told = restored(rebuilt(places))
    assert (facts, 'backup_thinning = "often", snapshot_schedule =' in told) == (OWN, True)
    change_record(places, dict.clear)
    facts, told = restored(rebuilt(places))
    assert (facts, "Set them again" in told) == ({}, True)


def test_a_better_schedule_that_the_owner_has_given_the_new_namespace_counts():
    fleet = rebuilt(lost({}))
    fleet.done(commands.TuneBackups("default", DAY // 2, 90 * DAY))
    assert restored(fleet)[0] == {}


SCHEDULES = {
    "shorter": ({"keep": 90 * DAY}, {"every": DAY // 2, "keep": 2 * DAY}, "every 24h, kept for 2160h"),
    "rarer": ({"keep": 90 * DAY}, {"every": 2 * DAY, "keep": 200 * DAY}, "every 24h, kept for 2160h"),
    "off": ({"keep": 90 * DAY}, {"off": True}, "every 24h, kept for 2160h"),
    "never chosen": ({"keep": 2 * DAY}, {}, "every 24h, kept for 48h"),
    "only longer": ({"keep": 90 * DAY}, {"keep": 91 * DAY}, None),
    "only more often": ({"keep": 90 * DAY}, {"every": DAY // 2, "keep": 90 * DAY}, None),
    "formerly off": ({"off": True}, {"keep": 2 * DAY}, None),
}


@pytest.mark.parametrize(("former", "present", "own"), SCHEDULES.values(), ids=SCHEDULES)
def test_the_former_schedule_stays_unless_the_owner_has_chosen_one_that_is_in_no_way_worse(former, present, own):
    fleet = rebuilt(lost({}, former))
    fleet.done(commands.TuneBackups("default", **present))
    assert restored(fleet)[0].get("backup_schedule") == own


@pytest.mark.parametrize("former", ["", "often"])
def test_a_former_schedule_that_is_unknown_or_unreadable_is_not_compared(former):
    fleet = rebuilt(lost({}))
    fleet.done(commands.TuneBackups("default", DAY // 2, 90 * DAY))
    create(fleet)
    wanted = recovering.wanted(fleet.state, fleet.volume("v"), {INHERITED + "backup_schedule": former})
    assert wanted.get("backup_schedule", "") == former


@pytest.mark.parametrize(
    ("class_name", "of_storage"),
    [("c", {"failover": "automatic", "snapshot_schedule": "every 24h, kept for 48h"}), ("other", {})],
)
def test_another_class_decides_about_failover_and_snapshots_but_not_about_protection(class_name, of_storage):
    fleet = rebuilt(lost({}, protected=True, failover="automatic", schedule=Schedule(DAY, 2 * DAY)))
    fleet.done(PutGuardedClass(GuardedClass(name="other", plugin_id="p", default_size=5)))
    fleet.done(commands.TuneBackups("default", DAY // 2, 90 * DAY))
    assert restored(fleet, replace(RECOVER, class_name=class_name))[0] == {"protected": "true"} | of_storage


def test_a_restore_from_the_clusters_own_backup_is_no_recovery():
    fleet = cluster()
    create(fleet)
    fleet.set_up()
    fleet.done(SetFacts(*V, {"backup_exclude": "/cache"}))
    fleet.save("rows")
    fleet.finish(DeleteVolume(*V))
    assert restored(fleet) == ({}, "")


def test_only_known_settings_of_a_bounded_length_are_taken_from_a_nodes_report():
    kept = {"backup_exclude": "x" * 1024}
    reported = kept | {"backup_thinning": "x" * 1025, "unknown": "x"}
    assert recovering.noted(reported) == kept | {recovering.RECOVERS: "true"}


def test_a_volume_that_is_older_than_the_backup_is_only_refreshed_and_keeps_its_settings():
    """Otherwise a test cluster's volume would become protected, and lose its backups to the other's shorter time."""
    fleet = rebuilt(dated(lost(), 2_000_000_000))
    create(fleet)
    assert restored(fleet, commands.RevertToBackup(*V, "v")) == ({}, "")


def test_only_the_age_of_the_restored_backup_counts():
    (folder,) = (places := dated(lost(), 2_000_000_000))[ADDRESS].folders.values()
    ((backup, content),) = folder.backups.values()
    older = replace(backup, id="e" * len(backup.id), time=1_600_000_000)
    folder.backups[older.id] = older, content
    create(fleet := rebuilt(places))
    assert len(fleet.listed()) == 2
    assert restored(fleet, commands.RevertToBackup(*V, "v")) == ({}, "")
