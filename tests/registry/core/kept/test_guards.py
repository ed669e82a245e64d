"""The bin, a revert and a restored registry spare each disk that somebody has, protects or may still want."""

import pytest
from msgspec.structs import replace

from tests.registry.core.kept.conftest import WITH_BIN, Site
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.lifecycle.helpers import refusal
from tests.registry.core.restores.helpers import tell
from volstore.hosts.node.reconcile.paths import Paths, VolumeKey
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import DeleteKept, EmptyBin, ForgetKept, RestoreVolume, RevertVolume
from volstore.registry.core.kept.making_room import MakeRoom
from volstore.registry.core.kept.reverting import KEPT_WITHOUT_A_BIN
from volstore.registry.core.kept.safeguards import with_safeguards
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

DB = "default", "db"
DELETE, DEREGISTER, PROTECT = DeleteVolume(*DB), DeregisterVolume(*DB), SetFacts(*DB, {"protected": "true"})


def with_data(class_name="fast"):
    """Return a site with the volume db, the ID of its disk, and a backup of the registry from before it."""
    site = Site()
    earlier = site.backup()
    return site, site.made("rows", class_name=class_name).external_id, earlier


def unlisted(site, disk):
    tell(site, "n2", UnexpectedMount("/x", "p", disk))


def nameless(site, disk):
    tell(site, "n2", UnexpectedMount(Paths().staging(VolumeKey("p", disk))))


def unmounting(site, disk):
    assert site.take("db").status == 200
    site.done(ReleaseClaim(*DB, "a1", 3))


def without_an_agent(site, disk):
    site.report("n3")
    assert site.take("db", node_id="n3").status == 200


def under_another_name(site, disk):
    site.done(RegisterVolumes((wanted("alias", external_id=disk),)))
    assert site.take("alias").status == 200


@pytest.mark.parametrize("use", [unlisted, nameless, unmounting, without_an_agent])
def test_a_volume_in_use_goes_neither_to_the_bin_nor_with_a_restore(use):
    site, disk, earlier = with_data()
    use(site, disk)
    assert "in use" in refusal(site.do(DELETE))
    site.restore(earlier)
    assert (site.read(), site.kept()) == ("rows", [])


@pytest.mark.parametrize("use", [unlisted, nameless, under_another_name])
def test_a_revert_fails_if_a_host_begins_to_use_the_disk_meanwhile(use):
    site, disk, _ = with_data()
    site.snapshot("monday")
    site.write("newer")
    site.done(RevertVolume(*DB, "monday"))
    assert "can't be changed now" in refusal(site.do(RegisterVolumes((wanted("db"),))))
    use(site, disk)
    site.work()
    assert (site.read(), site.kept()) == ("newer", [])


def test_a_revert_keeps_the_former_disk_without_a_bin_and_as_long_as_its_snapshots_need_it():
    site, _, _ = with_data("plain")
    site.snapshot("monday")
    site.ask(RevertVolume(*DB, "monday"))
    (former,) = site.state.kept
    assert former.destroy_at >= site.state.log_time + KEPT_WITHOUT_A_BIN
    assert "snapshot" in refusal(site.do(EmptyBin(*DB)))
    site.ask(EmptyBin(*DB, despite_snapshots=True))
    assert site.kept() == []


@pytest.mark.parametrize(("leave", "wrong"), [(DEREGISTER, EmptyBin(*DB)), (DELETE, DeleteKept(*DB))])
def test_a_command_for_the_bin_takes_no_kept_volume_and_the_other_way_round(leave, wrong):
    site, _, _ = with_data()
    site.done(leave)
    assert site.do(wrong).status == 404


@pytest.mark.parametrize("namespace", ["default", "lab"])
def test_no_detour_deletes_a_protected_disk(namespace):
    site, disk, earlier = with_data()
    site.done(PROTECT)
    assert "protected" in refusal(site.do(DEREGISTER))
    site.back_to(earlier)
    for command in (DeleteKept(*DB), ForgetKept(*DB)):
        assert "protected" in refusal(site.do(command))
    site.done(PutNamespace("lab"))
    site.done(RegisterVolumes((wanted("alias", namespace=namespace, external_id=disk),)))
    assert "protected" in refusal(site.do(DeleteVolume(namespace, "alias")))


def test_a_backup_from_before_the_protection_does_not_end_it():
    site, _, _ = with_data()
    backup = site.backup()
    site.done(PROTECT)
    site.back_to(backup)
    assert "protected" in refusal(site.do(DELETE))


def test_a_restored_class_has_the_stronger_safeguards():
    strong, weak = (
        replace(WITH_BIN, protected=True, delete_on_remove=False),
        replace(WITH_BIN, keep_deleted=0, delete_on_remove=True),
    )
    assert with_safeguards(strong, weak) == with_safeguards(weak, strong) == strong


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_the_bin_destroys_nothing_that_a_lost_part_of_the_log_may_have_restored(is_rebuilt):
    site, _, _ = with_data()
    site.done(DELETE)
    if is_rebuilt:
        backup, site = site.backup(), site.rebuilt()
        site.restore(backup, foreign=True)
    else:
        site.done(NoteRecovery())
    assert [(row.in_bin, row.destroy_at) for row in site.state.kept] == [(False, 0)]


def test_a_failed_delete_of_a_kept_disk_is_not_repeated_unasked():
    site, _, _ = with_data("plain")
    site.done(DEREGISTER)
    site.fail(site.begun(DeleteKept(*DB)), "INVALID_ARGUMENT")
    assert [row.destroy_at for row in site.state.kept] == [0]


def test_a_volume_is_not_restored_under_a_name_that_is_being_created():
    site, _, _ = with_data()
    site.done(DELETE)
    site.done(CreateVolumes((wanted("db"),)))
    assert "volume exists" in refusal(site.do(RestoreVolume(*DB)))


@pytest.mark.parametrize("why", ["snapshot", "mount", "dropped"])
def test_a_full_namespace_keeps_the_definition_of_a_disk_that_matters(why):
    first, disk, _ = with_data()
    site = first.rebuilt()
    earlier = site.backup()
    site.done(RegisterVolumes((wanted("db", external_id=disk),)))
    if why == "snapshot":
        site.snapshot("monday")
    if why == "dropped":
        site.restore(earlier)
    else:
        site.done(DEREGISTER)
    if why == "mount":
        unlisted(site, disk)
    site.done(MakeRoom("default", 0))
    assert len(site.kept()) == 1
