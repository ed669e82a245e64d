"""Which files of the old log go, and when."""

import os
from pathlib import Path

import pytest

from cluster.disk import Room
from cluster.sealing import Keyring
from volstore.registry.server.retention import Retention

NOW = 1_000_000.0
ROOMY = Room(free_bytes=900, bytes=1000, free_inodes=9, inodes=10)


def retention(tmp_path: Path, *files: tuple[str, float, int], most_bytes: int = 1000, room: Room = ROOMY) -> Retention:
    """Keeps 100 seconds. `files`: name, age in seconds, size."""
    (tmp_path / "kept").mkdir()
    for name, age, size in files:
        path = tmp_path / "kept" / name
        path.write_bytes(bytes(size))
        os.utime(path, (NOW - age, NOW - age))
    return Retention(tmp_path, 100, most_bytes, room=lambda: room, keys=Keyring(()), key_file=None)


def left(tmp_path: Path) -> list[str]:
    return sorted(path.name for path in (tmp_path / "kept").iterdir())


@pytest.mark.parametrize("state_size", [10, 50, 10_000])
@pytest.mark.parametrize("snapshot_every", [10, 70, 90, 150])
def test_every_moment_is_kept_for_as_long_as_asked_for(tmp_path: Path, snapshot_every: int, state_size: int) -> None:
    """And not for much longer: until the log since is larger than a snapshot."""
    old = retention(tmp_path, most_bytes=1 << 40)
    for now in range(10, 2000, 10):
        for name, size in (("segment", 10), ("snap", state_size)):
            if name == "segment" or now % snapshot_every == 0:
                path = tmp_path / "kept" / f"{now:05}.{name}"
                path.write_bytes(bytes(size))
                os.utime(path, (now, now))
        old.prune(now)
        times = [int(name[:5]) for name in left(tmp_path) if name.endswith("segment")]
        assert times == list(range(times[0], now + 10, 10)), "no gap"
        bases = [int(name[:5]) for name in left(tmp_path) if name.endswith("snap") and int(name[:5]) >= times[0] - 10]
        if times[0] > 10:
            assert now - bases[0] >= 100
            assert now - times[0] <= 100 + 3 * max(snapshot_every, state_size)


def test_the_oldest_goes_where_there_is_too_much(tmp_path: Path) -> None:
    files = [(f"{number}.segment", 50.0 - number, 10) for number in range(9)]
    assert retention(tmp_path, *files, most_bytes=35).prune(NOW) == 6
    assert left(tmp_path) == ["6.segment", "7.segment", "8.segment"]


def test_a_disk_that_gets_short_goes_first(tmp_path: Path) -> None:
    short = Room(free_bytes=85, bytes=1000, free_inodes=9, inodes=10)
    files = [(f"{number}.segment", 50.0 - number, 10) for number in range(5)]
    assert retention(tmp_path, *files, room=short).prune(NOW) == 2
    assert left(tmp_path) == ["2.segment", "3.segment", "4.segment"]


@pytest.mark.parametrize(
    ("log_between", "kept"), [(5, ["1.snap", "2.segment"]), (50, ["1.snap", "2.segment", "3.snap"])]
)
def test_a_snapshot_goes_that_saves_less_work_than_it_takes_room(
    tmp_path: Path, log_between: int, kept: list[str]
) -> None:
    retention(tmp_path, ("1.snap", 30, 20), ("2.segment", 20, log_between), ("3.snap", 10, 20)).prune(NOW)
    assert left(tmp_path) == kept


def test_a_node_that_kept_nothing_yet_has_nothing_to_remove(tmp_path: Path) -> None:
    empty = Retention(tmp_path, 100, 100, room=lambda: ROOMY, keys=Keyring(()), key_file=None)
    assert empty.prune(NOW) == 0


@pytest.mark.parametrize(("ages", "removed"), [((300, 90, 80), 0), ((300, 200, 90), 0), ((300, 200, 100), 2)])
def test_the_log_stays_from_the_second_snapshot_before_the_oldest_wanted_moment(tmp_path, ages, removed):
    files = [file for n, age in enumerate(ages) for file in ((f"{n}a.snap", age, 10), (f"{n}b.segment", age - 1, 10))]
    retention(tmp_path, *files).prune(NOW)
    assert left(tmp_path) == [name for name, _, _ in files[removed:]]
