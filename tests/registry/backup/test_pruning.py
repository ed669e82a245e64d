"""Pruning removes only what is a cluster's own and old, in a folder and in a bucket."""

import os
from pathlib import Path

import pytest

from tests.registry.backup.helpers import BEGAN, DAY, OWNER, address, backup, s3, save
from volstore.registry.backup.destinations import Destination, DestinationError, destination_at
from volstore.registry.backup.pruning import Owner, prune, survey

__all__ = ["address", "s3"]

NOW = 4_000_000_000
"""After the dates that the places give to what a test writes."""


def pruned(there: Destination, days: float = 1, owner: Owner | None = OWNER, written: str = "") -> list[str]:
    before = {one.name for one in there.kept()}
    gone = [one.name for one in prune(there, survey(there, NOW, owner), days * DAY, written)]
    assert {one.name for one in there.kept()} == before - set(gone)
    return sorted(gone)


@pytest.mark.parametrize("owner", [OWNER, None])
def test_old_ones_go_but_not_the_newest_three_nor_other_files(address: str, owner) -> None:
    there = destination_at(address)
    there.write("mine.snap", backup(0))
    names = [save(there, day) for day in (1, 2, 10, 20, 30)]
    assert pruned(there, 29, owner) == []
    assert pruned(there, 28, owner) == names[:1]
    assert pruned(there, 1, owner) == names[1:2]
    assert survey(there, NOW, owner).problems() == []


@pytest.mark.parametrize("owner", [OWNER, None])
@pytest.mark.parametrize("other", [{"origin": 7}, {"origin": 0}, {"cluster": "c2"}, {"cluster": "c2", "origin": 0}])
def test_a_cluster_that_was_made_again_leaves_the_backups_of_the_lost_one(address: str, other, owner) -> None:
    there = destination_at(address)
    lost = [save(there, day, **other) for day in range(-20, -15)]
    own = [save(there, day) for day in (0, 2, 4, 6)]
    assert pruned(there, owner=owner) == own[:1]
    (problem,) = survey(there, NOW, owner).problems()
    assert problem.startswith("5 backup(s) are another cluster's")
    assert there.address(lost[-1]) in problem


def test_backups_without_an_origin_go_if_they_are_from_the_cluster_s_lifetime(address: str) -> None:
    there = destination_at(address)
    earlier = [save(there, day, origin=0, index=day) for day in (1, 2)]
    for day in (10, 11, 12):
        save(there, day, index=day)
    assert pruned(there) == earlier


def test_without_any_origin_a_fall_of_the_index_tells_two_clusters_apart(address: str) -> None:
    there = destination_at(address)
    names = [save(there, day, origin=0, index=index) for day, index in enumerate((2, 40, 50, 3, 4, 5, 6, 60))]
    assert pruned(there, owner=None) == names[3:5]


def test_a_copy_is_as_old_as_its_name_says(address: str) -> None:
    there = destination_at(address)
    newest = [save(there, day) for day in (400, 401, 402)]
    there.write("volstore-20231115T000000Z.snap", backup(0))
    assert [one.name for one in there.kept()][:3] == newest[::-1]
    assert pruned(there, written=newest[-1]) == ["volstore-20231115T000000Z.snap"]


def test_the_one_just_written_stays_whatever_its_date(tmp_path: Path) -> None:
    there = destination_at(str(tmp_path))
    for day in (10, 11, 12):
        os.utime(tmp_path / save(there, day), (BEGAN + day * DAY,) * 2)
    late = save(there, 1)
    assert pruned(there, written=late) == pruned(there, owner=None) == []


def test_a_date_ahead_removes_nothing_and_is_a_problem(tmp_path: Path) -> None:
    there = destination_at(str(tmp_path))
    names = [save(there, day / 24) for day in range(6)]
    os.utime(tmp_path / names[0], (NOW + 365 * DAY,) * 2)
    save(there, 40_000)
    assert pruned(there) == []
    found = survey(there, NOW, OWNER)
    assert found.own[0].name == names[-1]
    assert found.problems()[0].startswith("2 backup(s) are dated in the future")


@pytest.mark.parametrize("content", [b"", b"no backup", backup(0)[:30]])
def test_a_file_that_can_not_be_read_stays_and_is_a_problem(address: str, content: bytes) -> None:
    there = destination_at(address)
    there.write("volstore-20200101-1577836800.snap", content)
    for day in (10, 11, 12):
        save(there, day)
    assert pruned(there) == []
    assert "1 backup(s) can't be read" in survey(there, NOW, OWNER).problems()[0]


@pytest.mark.parametrize("days", [0, 5])
def test_a_cluster_without_a_backup_of_its_own_removes_none_of_a_twin_that_runs_beside_it(tmp_path, days):
    there = destination_at(str(tmp_path))
    for day in range(days):
        save(there, day + 1, origin=7)
    assert pruned(there) == []


@pytest.mark.slow
@pytest.mark.skipif("S3_ENDPOINT" in os.environ, reason="other storage than moto may have no archive")
@pytest.mark.parametrize("is_shared", [False, True])
def test_archived_backups_go_by_their_dates_unless_they_may_be_another_clusters(s3: str, is_shared: bool) -> None:
    there = destination_at(s3)
    _earlier, old, young = archived = [save(there, day) for day in (-1, 1, 9.5)]
    for name in archived:
        there._client.put_object(**there._at(name), Body=there.read(name), StorageClass="GLACIER")
    with pytest.raises(DestinationError, match="has archived this backup"):
        there.read(young)
    for day in (10, 10.1, 10.2):
        save(there, day)
    assert survey(there, NOW, OWNER).problems() == []
    if is_shared:
        save(there, 9, cluster="another")
    assert pruned(there) == ([] if is_shared else [old])


def test_hourly_pruning_with_thinning_leaves_a_day_of_hours_and_two_weeks_of_days(tmp_path) -> None:
    there = destination_at(str(tmp_path))
    for hour in range(16 * 24):
        save(there, hour / 24)
        if hour % 7 == 0 or hour == 16 * 24 - 1:
            list(prune(there, survey(there, NOW), 14 * DAY, thin=True))
    dates = [one.date for one in there.kept()]
    hourly, daily = dates[:25], dates[25:]
    assert hourly[0] - hourly[-1] == pytest.approx(DAY, abs=1)
    assert len({date // DAY for date in daily}) == len(daily) in (13, 14)
    assert dates[0] - daily[-1] > 13 * DAY
