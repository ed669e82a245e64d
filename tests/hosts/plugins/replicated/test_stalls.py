"""Which disks are watched, and when they count as stalled, in a folder that stands for /sys/class/block."""

from concurrent.futures import Future
from pathlib import Path

import pytest

from volstore.hosts.plugins.replicated import stalls

GROUP, OTHER_GROUP = "LVM-" + "a" * 32, "LVM-" + "b" * 32
HOLDS = " 7800: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n"


def device(path, *below, **files):
    (path / "slaves").mkdir(parents=True, exist_ok=True)
    for lower in below:
        (path / "slaves" / lower.name).symlink_to(lower)
    for name, text in files.items():
        (file := path / name.replace("__", "/")).parent.mkdir(exist_ok=True)
        file.write_text(f"{text}\n")
    return path


def count(disk, *, requests=0, written=0, discarded=0, reading=0, writing=0):
    stat = f"9 0 9 0 {requests} 0 {written} 0 0 0 0 0 0 {discarded} 0 {requests} 0"
    device(disk, stat=stat, inflight=f"{reading} {writing}")


def ended(path):
    (future := Future()).set_result(None)
    return future


@pytest.mark.parametrize(
    ("counts", "ticks"),
    [
        (lambda tick: {"writing": 1}, 9),
        (lambda tick: {"writing": 1, "requests": tick}, 9),  # Only flushes end.
        (lambda tick: {"writing": 1, "written": tick // 4}, 1),
        (lambda tick: {"writing": 1, "discarded": tick}, 0),
        (lambda tick: {"reading": 1}, 0),
        (lambda tick: {}, 0),
    ],
)
def test_writes_stall_while_some_wait_and_no_sector_is_written(tmp_path, counts, ticks):
    watch, disk = stalls.Stalls(ended), device(tmp_path / "sda")
    volume = device(tmp_path / "dm-0", device(disk / "sda2", partition=2))
    for tick in range(10):
        count(disk, **counts(tick))
        found = watch.tick({volume: None})
    assert found == (ticks, "disk sda had stopped ending writes")


@pytest.mark.parametrize(
    ("files", "ticks"),
    [({"queue__iostats": 1}, 2), ({"queue__iostats": 0}, 0), ({"stat": "9 0 9 0 1 0 8 0 1 0 0"}, 2)],
)
def test_counters_are_used_unless_they_are_switched_off_and_need_no_discards(tmp_path, files, ticks):
    watch = stalls.Stalls(ended)
    count(disk := tmp_path / "sda", writing=1)
    device(disk, **files)
    assert [watch.tick({disk: None})[0] for _ in range(3)][-1] == ticks


def test_a_flush_is_repeated_until_one_waits(tmp_path):
    flushes, disk = [], device(tmp_path / "sda")

    def start(path):
        flushes.append(ended(path) if len(flushes) < 2 else Future())
        return flushes[-1]

    watch = stalls.Stalls(start)
    found = [watch.tick({disk: Path("probe")}) for _ in range(2 * stalls.FLUSH_TICKS + 8)]
    assert [ticks for ticks, _ in found] == [0] * 2 * stalls.FLUSH_TICKS + list(range(8))
    assert (found[-1][1], len(flushes)) == ("disk sda had stopped ending flushes", 3)
    flushes[-1].set_result(None)
    assert watch.tick({disk: Path("probe")})[0] == 0


def test_the_longest_time_out_of_any_disk_counts(tmp_path):
    virtio, usual = device(tmp_path / "vda"), device(tmp_path / "sda", device__timeout=30, queue__io_timeout=30000)
    scsi, nvme = device(tmp_path / "sdb", device__timeout=180), device(tmp_path / "nvme0n1", queue__io_timeout=240000)
    mirror = device(tmp_path / "md0", usual, device(scsi / "sdb1", partition=1))
    assert [stalls.patience(some) for some in ([], [virtio, usual], [mirror], [mirror, nvme])] == [60, 60, 180, 240]


def copy_on(block, physical):
    pool = device(block / "dm-2", physical, dm__uuid=f"{GROUP}pool-tpool")
    device(block / "drbd7800", device(block / "dm-3", pool, dm__uuid=f"{GROUP}copy"))


def test_a_spare_disk_is_watched_only_while_the_other_copy_could_take_over(tmp_path):
    copy_on(tmp_path, spare := device(tmp_path / "dm-1", device(tmp_path / "sdb"), dm__uuid=f"{OTHER_GROUP}spare"))
    assert stalls.spare_devices(HOLDS, tmp_path) == {spare}
    for old, new in (("Primary/Secondary", "Secondary/Primary"), ("/UpToDate", "/Outdated"), (":UpTo", ":No")):
        assert stalls.spare_devices(HOLDS.replace(old, new), tmp_path) == set()
    assert stalls.spare_devices("", tmp_path) == set()
    assert stalls.spare_devices(HOLDS.replace("7800", "0") + HOLDS, tmp_path) == {spare}  # The owner has a DRBD too.


@pytest.mark.parametrize("status", [HOLDS.replace("Connected", "VerifyS"), HOLDS.replace("Connected", "VerifyT")])
def test_a_spare_disk_is_also_watched_during_a_comparison(tmp_path, status):
    copy_on(tmp_path, spare := device(tmp_path / "sdb"))
    assert stalls.spare_devices(status, tmp_path) == {spare}


def test_a_pool_file_is_no_spare_disk(tmp_path):
    copy_on(tmp_path, device(tmp_path / "loop0"))
    assert stalls.spare_devices(HOLDS, tmp_path) == set()
