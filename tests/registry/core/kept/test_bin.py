"""The bin, deletes of volumes with snapshots, and reverts."""

import pytest
from msgspec.structs import replace

from tests.problems import of_registry
from tests.registry.core.kept.conftest import DAILY, HOUR, WITH_BIN
from tests.registry.core.lifecycle.fleet import wanted
from volstore.protocol import refusals
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.use import class_of
from volstore.registry.core.commands import quota_refusal
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.facts.values import own_facts
from volstore.registry.core.kept.commands import EmptyBin, ForgetKept, RestoreVolume, RevertVolume
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
)
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Volume

DB = "default", "db"
DELETE, REVERT = DeleteVolume(*DB), RevertVolume(*DB, "monday", snapshots_survive=True)


def test_a_delete_frees_the_name_at_once_and_destroys_only_its_own_disk_later(site):
    site.made("old")
    site.done(DELETE)
    site.done(DELETE)  # as Terraform repeats it
    site.made("new")
    site.wait(HOUR - 1)
    assert site.data_at_the_driver() == ["new", "old"]
    site.wait(2)
    assert (site.data_at_the_driver(), site.read(), site.kept()) == (["new"], "new", [])


def test_a_restore_from_the_bin_is_whole_and_ends_its_time_there(site):
    site.done(PutGuardedClass(replace(WITH_BIN, schedule=DAILY, failover="automatic")))
    site.made("rows")
    site.done(SetFacts(*DB, {"failover": "manual"}))
    site.done(DELETE)
    site.done(RestoreVolume(*DB))
    site.wait(2 * HOUR)
    volume = site.volume("db")
    assert (site.read(), class_of(site.state, volume).name) == ("rows", "fast")
    assert (own_facts(site.state, volume), site.state.schedules.of(*DB).schedule) == ({"failover": "manual"}, DAILY)


def test_several_disks_of_one_name_come_back_beside_each_other(site):
    first = site.made("first").external_id
    for data in ("second", "third"):
        site.done(DELETE)
        site.made(data)
    assert "--as NEW-ID" in site.do(RestoreVolume(*DB)).text
    assert site.do(RestoreVolume(*DB, new_id="a/b")).status == 400
    assert "several disks" in site.do(EmptyBin(*DB)).text
    site.done(RestoreVolume(*DB, new_id="last"))
    site.done(RestoreVolume(*DB, first, "oldest"))
    assert [site.read(id) for id in ("oldest", "last", "db")] == ["first", "second", "third"]


def test_a_disk_that_is_being_destroyed_stays_in_the_bin_if_that_is_cancelled(site):
    site.made("rows")
    site.done(DELETE)
    id = site.begun(EmptyBin(*DB))
    assert site.do(RestoreVolume(*DB)).status == site.do(ForgetKept(*DB)).status == 409
    site.fail(id, "NOT_SENT")
    site.done(CancelVolumeOperation(id))
    site.wait(3 * HOUR)
    site.done(RestoreVolume(*DB))
    assert site.read() == "rows"


def test_a_destruction_that_fails_is_a_problem_and_is_tried_again(site):
    site.made("rows")
    site.done(DELETE)
    site.pass_(HOUR + 1)
    site.fail(site.assigned()[0].id, "INVALID_ARGUMENT")
    assert [problem.kind for problem in of_registry(site.state, site.clock)] == ["operation-fails"]
    site.wait(HOUR + 1)
    assert (site.data_at_the_driver(), site.kept()) == ([], [])


@pytest.mark.parametrize("holder", ["a mount", "another namespace", "its class", "a recovery"])
def test_the_bin_destroys_no_disk_that_something_holds(site, holder):
    disk = site.made("rows").external_id
    site.done(DELETE)
    if holder == "a mount":
        site.hosts_report(unexpected=(UnexpectedMount("/srv", "p", disk),))
    elif holder == "another namespace":
        site.done(PutNamespace("lab"))
        site.done(RegisterVolumes((wanted("x", namespace="lab", external_id=disk),)))
        site.done(DeregisterVolume("lab", "x"))
    elif holder == "its class":
        site.done(PutGuardedClass(replace(WITH_BIN, protected=True)))
    else:
        site.done(NoteRecovery())
    site.wait(2 * HOUR)
    assert site.data_at_the_driver() == ["rows"]


@pytest.mark.parametrize("class_name", ["plain", "fast"])
def test_a_volume_with_snapshots_needs_a_word(site, class_name):
    site.made("rows", class_name=class_name)
    site.snapshot("monday")
    assert site.reason(site.do(DELETE)) == refusals.HAS_SNAPSHOTS
    site.done(replace(DELETE, despite_snapshots=True))
    site.wait(HOUR + 1)
    assert site.data_at_the_driver() == []


# Reverting.


@pytest.fixture
def changed(site):
    site.made("monday's")
    site.snapshot("monday")
    site.write("tuesday's")
    site.snapshot("tuesday")
    site.write("today's")
    return site


def test_a_revert_keeps_the_volume_and_its_size_and_goes_forth_again(changed):
    changed.ask(ExpandVolume(*DB, 30))
    changed.done(SetFacts(*DB, {"snapshot_schedule": "off"}))
    before = changed.volume("db")
    changed.ask(REVERT)
    after = changed.volume("db")
    assert (changed.read(), after.capacity, class_of(changed.state, after).name) == ("monday's", 30, "fast")
    assert (after.create_index, after.snapshot_id) == (before.create_index, "")
    assert own_facts(changed.state, after) == {"snapshot_schedule": "off"}
    assert changed.state.lifecycle.disk_of(after).expand_to == 30
    changed.ask(replace(REVERT, snapshot="tuesday"))
    changed.done(RestoreVolume(*DB, before.external_id, "before"))
    changed.wait(2 * HOUR)
    assert (changed.read(), changed.data_at_the_driver()) == ("tuesday's", ["today's", "tuesday's"])


def test_nothing_uses_or_removes_a_volume_during_its_revert(changed):
    id = changed.begun(REVERT)
    assert changed.begun(REVERT) == id
    for command in (DELETE, DeregisterVolume(*DB), ExpandVolume(*DB, 99), replace(REVERT, snapshot="tuesday")):
        assert "being reverted" in changed.do(command).text
    assert "being reverted" in changed.take("db").text
    changed.ask(CancelVolumeOperation(id))
    assert (changed.read(), changed.data_at_the_driver(), changed.kept()) == ("today's", ["today's"], [])


def test_a_revert_is_refused_before_any_call(changed):
    changed.made("other's", "other")
    changed.snapshot("others", "other")
    calls = len(changed.driver.calls)
    assert changed.do(replace(REVERT, snapshot="others")).status == 404
    changed.done(SetFacts(*DB, {"protected": "true"}))
    assert changed.reason(changed.do(REVERT)) == refusals.PROTECTED
    changed.done(SetFacts(*DB, {"protected": ""}))
    assert changed.take("db").status == 200
    assert "volume in use" in changed.do(REVERT).text
    assert (len(changed.driver.calls), changed.state.lifecycle.unfinished()) == (calls, [])


def test_the_former_disk_waits_for_snapshots_that_may_not_survive_it(changed):
    changed.ask(replace(REVERT, snapshots_survive=False))
    changed.wait(2 * HOUR)
    assert (len(changed.driver.disks), list(of_registry(changed.state, changed.clock))) == (2, [])
    for snapshot in list(changed.state.lifecycle.snapshots):
        changed.ask(DeleteSnapshot("default", "p", snapshot.id))
    changed.wait(61)
    assert changed.data_at_the_driver() == ["monday's"]


def test_a_file_never_gets_the_disk_that_a_revert_has_put_into_the_bin(site):
    site.create("db")
    site.write("old")
    site.snapshot("monday")
    site.ask(REVERT)
    site.ask(replace(DELETE, despite_snapshots=True))
    site.create("db")
    assert site.read() == ""
    site.write("new")
    site.wait(25 * HOUR)
    assert site.data_at_the_driver() == ["new"]


def test_a_protection_says_so_if_it_comes_too_late(site):
    site.made("rows", class_name="plain")
    id = site.begun(DELETE)
    assert f"cancel -- {id}" in site.do(SetFacts(*DB, {"protected": "true"})).text


def test_the_bin_counts_in_the_quota_and_a_full_namespace_can_make_room(site):
    site.made("rows")
    site.made("scratch", "tmp")
    site.snapshot("monday")
    tmp = "default", "tmp"
    most = site.state.volume_sizes.of("default")
    site.done(DeleteVolume(*tmp))
    site.back_to(site.backup())
    create = CreateVolumes((Volume("new"),), classes={("default", "new"): "fast"})
    for command in (create, RevertVolume("default", "db", "monday")):
        assert quota_refusal(most, site.state, command).status == 413
    for command in (RestoreVolume(*tmp), SetFacts("default", "db", {"protected": "false"}), EmptyBin(*tmp)):
        assert quota_refusal(most, site.state, command) is None
    site.ask(EmptyBin(*tmp))
    assert quota_refusal(most, site.state, create) is None
