"""How a backup's cost grows with the backups before it, because its check reads the directories of them all.

This runs the node agent's job without servers or mounts, with a folder as the target. One file of each directory
changes between two backups, so that no two share a directory, which is the worst case. To save time, restic alone makes
the earlier backups, and so they lack their tiny records. Needs restic.
"""

import contextlib
import os
import resource
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from tests.bench.backups import fill
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.hosts.node.backups.conftest import Node
from volstore.protocol.backup_jobs import Setup


def _timed(work: Callable[[], object]) -> tuple[float, float]:
    """Return the seconds that the work takes, and those for which its programs compute."""
    began, computed = time.perf_counter(), sum(os.times()[2:4])
    work()
    return time.perf_counter() - began, sum(os.times()[2:4]) - computed


def rows(options: Options) -> Iterator[Row]:
    files, made = options.scaled(10_000), 1
    with tempfile.TemporaryDirectory() as folder:
        node = Node(Path(folder))
        node.place.mkdir()
        fill(node.volume, files, 1024)
        node.do(Setup, may_create=True)
        first = node.save(may_create=True).made.id

        def change() -> None:
            for directory in node.volume.iterdir():
                (directory / "changed").write_bytes(os.urandom(1024))

        def by_hand() -> None:
            change()
            with contextlib.chdir(node.volume):
                node.restic("backup", "--quiet", f"--parent={first}", ".")

        def by_volstore() -> None:
            change()
            if (report := node.save(parent=first)).made is None:
                raise RuntimeError(report.damage)

        for count in (options.scaled(36), options.scaled(365)):
            for _ in range(count - made - 1):
                by_hand()
            saving, checking, ours = _timed(by_hand), _timed(partial(node.restic, "check")), _timed(by_volstore)
            theirs, made = saving[0] + checking[0], count + 1
            note = f"CPU: {short(ours[1])} s and {short(saving[1] + checking[1])} s; the check: {short(checking[0])} s"
            case = f"a backup of {files:,} files after {count} others"
            yield Row(case, ours[0], " s", theirs, most=round(1.1 + 5 / theirs, 2), note=note)
    yield Row("restic's most memory", resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024, " MiB", most=256)
