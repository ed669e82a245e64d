"""Which backups have expired, and what keeps them from being pruned."""

import pytest
from msgspec.structs import replace

from tests.registry.core.volume_backups.saving_fleet import ADDRESS, SavingFleet
from volstore.registry.core.lifecycle.commands import CancelVolumeOperation
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.volume_backups import catalogue, expiry, upkeep
from volstore.registry.core.volume_backups.commands import (
    BackUpVolume,
    CheckBackups,
    CreateFromBackup,
    DeleteBackups,
    DeleteOthersBackups,
    SetUpBackupsWithMode,
    TuneBackups,
)
from volstore.registry.core.volume_backups.rows import Repository, Saved, full


def repository(kinds):
    """One backup for each letter, ten apart in log time: good, inconsistent, empty or leaving. The dates are wrong."""
    same = {"volume": "v", "volume_class": "", "capacity": 0, "backup_pause": "", "size": 1}
    backups = (
        Saved(
            id=str(n),
            time=99 - n,
            listed_at=10 * n,
            files=int(kind != "e"),
            consistent=kind != "i",
            leaving=kind == "l",
            **same,
        )
        for n, kind in enumerate(kinds)
    )
    return Repository(namespace="default", folder="v-0a", volume_id="v", edition=1, backups=tuple(backups))


@pytest.mark.parametrize(
    ("kinds", "keep", "expired"),
    [
        ("", 1, ""),
        ("ggg", 1, ""),
        ("gggggg", 1, "012"),
        ("gggggg", 39, "01"),
        ("gggggg", 40, "0"),
        ("gggggg", 0, ""),
        ("ggggll", 1, "0"),
        ("ggggll", 30, ""),
        ("ggggiiii", 1, "04"),
        ("ggggeeei", 1, "04"),
        ("iiiieeei", 1, "014"),
        ("eeeee", 1, "01"),
        ("ggggge", 1, ""),
        ("gggggel", 1, ""),
        ("geeeee", 1, ""),
    ],
)
def test_a_backup_expires_only_if_it_is_old_and_three_as_good_are_newer(kinds, keep, expired):
    assert "".join(saved.id for saved in expiry.expired(repository(kinds), keep)) == expired
    assert expiry.expired(replace(repository(kinds), damage="a pack is missing"), keep) == []


def the_repository(fleet):
    (row,) = catalogue.repositories_of(fleet.state, fleet.volume("v"))
    return row


def test_a_backup_that_is_being_restored_is_not_pruned(fleet):
    names = []
    for content in "abcde":
        names.append(fleet.save(content))
        fleet.pass_(10)
    fleet.done(CreateFromBackup("default", "w", names[0]))
    upkeep.prune(fleet.state, the_repository(fleet), expiry.expired(the_repository(fleet), 1))
    fleet.live()
    assert (fleet.read("w"), fleet.saved_contents()) == ("a", [*"acde"])


def test_a_check_prunes_nothing(fleet):
    for content in "abcde":
        fleet.save(content)
        fleet.pass_(10)
    fleet.finish(CheckBackups("default", "v"))
    assert fleet.saved_contents() == [*"abcde"]


def test_a_backup_stays_off_the_list_while_any_delete_may_have_harmed_it(fleet):
    fleet.save("data")
    running, waiting = (fleet.begun(DeleteBackups("default", "v")) for _ in range(2))
    fleet.done(CancelVolumeOperation(waiting))
    assert fleet.listed() == []
    fleet.fail(running, "FAILED_PRECONDITION")
    assert (fleet.listed(), fleet.problems()) == ([], ["backup-fails", "backup-old"])


def test_the_weekly_checks_read_every_part_and_all_of_a_damaged_repository():
    def subset(**fields):
        return upkeep.check_job(replace(repository("g"), **fields), scheduled=True).parameters["subset"]

    assert [subset(checks=n) for n in range(9)] == [f"{n}/8" for n in (*range(1, 9), 1)]
    assert subset(damage="a pack is missing") == ""


def test_a_delete_that_is_cancelled_before_it_has_begun_gives_its_backups_back(fleet):
    fleet.save("data")
    fleet.begun(CheckBackups("default", "v"))
    fleet.done(CancelVolumeOperation(fleet.begun(DeleteBackups("default", "v"))))
    fleet.live()
    assert fleet.saved_contents() == ["data"]


def test_a_check_of_all_data_joins_only_another_such_check(fleet):
    fleet.save("data")
    part = upkeep.begin_check(fleet.state, the_repository(fleet), scheduled=True)
    whole, again = (fleet.begun(CheckBackups("default", "v")) for _ in range(2))
    assert part != whole == again


def test_repaired_backups_do_not_displace_the_last_whole_ones():
    row = replace(full(repository("ggggggg")), repaired=tuple("456"))
    assert [saved.id for saved in expiry.expired(row, 1)] == ["0"]


def test_the_forecast_counts_the_next_backup_at_its_time():
    row = repository("ggggg")
    assert [[saved.id for saved in expiry.expired(row, 45, next_at=at)] for at in (50, 99)] == [["0"], [*"012"]]


@pytest.mark.parametrize("obstacle", ["", "damage", "other owner", "recovery", "only reading", "running delete"])
def test_no_prune_begins_while_there_is_an_obstacle(fleet, obstacle):
    names = [fleet.save(content) for content in "ab"]
    if obstacle == "recovery":
        fleet.done(NoteRecovery())
    elif obstacle == "only reading":
        fleet.finish(SetUpBackupsWithMode("default", address=ADDRESS, read_only=True))
    elif obstacle == "running delete":
        fleet.begun(DeleteBackups("default", "v", fleet.listed()[1].id))
    (row,) = fleet.state.volume_backups.repositories
    changes = {"damage": {"damage": "a pack is missing"}, "other owner": {"disk": None}}.get(obstacle, {})
    upkeep.prune(fleet.state, replace(row, **changes), row.backups[:1])
    (row,) = fleet.state.volume_backups.repositories
    assert (names[0] in [saved.name for saved in row.staying]) == bool(obstacle)


def test_a_check_of_a_part_does_not_clear_damage_that_was_found_meanwhile(fleet):
    fleet.save("data")
    part = upkeep.begin_check(fleet.state, the_repository(fleet), scheduled=True)
    catalogue.store(fleet.state, replace(the_repository(fleet), damage="a pack is bad"))
    fleet.live()
    assert (fleet.state.lifecycle.operations.get(part).state, the_repository(fleet).damage) == ("done", "a pack is bad")


def test_a_cancelled_delete_does_not_list_what_an_earlier_delete_may_have_harmed(fleet):
    for content in "ab":
        fleet.save(content)
    harmed, whole = fleet.listed()
    fleet.fail(fleet.begun(DeleteBackups("default", "v", harmed.id)), "FAILED_PRECONDITION")
    fleet.begun(CheckBackups("default", "v"))
    fleet.done(CancelVolumeOperation(fleet.begun(DeleteBackups("default", "v"))))
    assert fleet.listed() == [whole]


def test_a_delete_of_another_clusters_damaged_backups_spares_the_whole_ones(fleet):
    fleet.save("data")
    other = SavingFleet(fleet.places, begun_later=5)
    other.set_up(secrets={"RESTIC_PASSWORD": "drawn"})
    (folder,) = fleet.place.folders.values()
    delete = DeleteOthersBackups("default", "v", *folder.owners, only_damaged=True)
    assert other.do(delete).status == fleet.do(DeleteOthersBackups("default", "v", "")).status == 404
    other.answer(other.begun(CheckBackups("default", "v")), damage="a pack is bad")
    assert other.finish(delete).state == "done"


def test_a_delete_of_damaged_backups_spares_those_of_other_volumes(fleet):
    fleet.save("data")
    fleet.answer(fleet.begun(CheckBackups("default", "v")), damage="a pack is bad")
    assert fleet.do(DeleteBackups("default", "w", only_damaged=True)).status == 404


def test_a_new_backup_prunes_by_the_time_to_keep_that_was_set_last(fleet):
    hour = 3600 * 10**9
    fleet.done(TuneBackups("default", every=hour, keep=hour))
    fleet.done(TuneBackups("default", keep=4 * hour + hour // 2))
    for content in "abcdef":
        for _ in range(60):
            fleet.pass_(60)
        fleet.write(content)
        fleet.done(BackUpVolume("default", "v"))
        fleet.work()
    assert fleet.saved_contents() == [*"bcdef"]


def test_a_backup_that_one_delete_has_spared_is_not_listed_while_another_delete_wants_it(fleet):
    fleet.save("rows")
    ids, repositories = [fleet.listed()[0].id], fleet.state.volume_backups.repositories
    first, _ = (upkeep.begin_delete(fleet.state, *repositories, ids, scheduled=False) for _ in range(2))
    assert not upkeep._returned(fleet.state, *repositories, fleet.operation(first), ids).staying
