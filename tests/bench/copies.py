"""A snapshot of a quiet volume of the directory plugin, against `cp -a`. Needs root.

Both run in turns on an ext4 file system that is made for the run, with the source in the page cache. A snapshot is on
the disk when it is reported, so `cp -a` is followed by a sync. The time of `cp -a` without that sync is noted too.
"""

import asyncio
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.hosts.plugins.dir.small import MIB, Folder, file_system, sh

_IN_A_DIRECTORY = 1000


def _fill(volume: Path, files: int, size: int) -> None:
    data = os.urandom(size)
    for number in range(files):
        directory = volume / str(number // _IN_A_DIRECTORY)
        directory.mkdir(exist_ok=True)
        (directory / str(number)).write_bytes(data)


def _row(case: str, files: int, size: int, rounds: int) -> Row:
    ours, copied, synced = [], [], []
    # All copies stay until the end, because ext4 is slow to use inodes again that were freed a moment ago.
    mebibytes, inodes = (2 * rounds + 2) * (files * size // MIB + 200), (2 * rounds + 2) * (files + 1000)
    with (
        tempfile.TemporaryDirectory() as temporary,
        file_system(Path(temporary), "ext4", "-b", "4096", "-N", inodes, mebibytes=mebibytes + 1024) as point,
    ):
        folder = Folder(point)
        _fill(folder.volume, files, size)
        sh("sync", "--file-system", point)
        for number in range(rounds):
            began = time.perf_counter()
            sh("cp", "-a", folder.volume, point / f"copy{number}")
            copied.append(time.perf_counter() - began)
            sh("sync", "--file-system", point)
            synced.append(time.perf_counter() - began)
            began = time.perf_counter()
            _, is_marked = asyncio.run(folder.snapshot(f"s{number}"))
            ours.append(time.perf_counter() - began)
            assert not is_marked
    note = f"{short(statistics.median(copied))} s without its sync"
    return Row(case, statistics.median(ours), " s", statistics.median(synced), most=1.5, note=note)


def rows(options: Options) -> Iterator[Row]:
    small, large = options.scaled(100_000), options.scaled(8)
    yield _row(f"a snapshot of {small:,} files of 4 KiB", small, 4096, options.rounds)
    yield _row(f"a snapshot of {large} files of 64 MiB", large, 64 * MIB, options.rounds)
