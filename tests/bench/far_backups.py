"""What backups and restores cost in a far target with a long history: 720 backups, as `--every 1h` leaves after 30
days, which are 1,440 of restic's snapshots. Each answer of the target takes 350 ms.

This runs the node agent's jobs without servers or mounts. The earlier backups all have the same files. Needs restic and
rclone.
"""

import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.bench.backups import fill
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.hosts.node.backups.conftest import FOLDER, Node
from tests.hosts.node.backups.far_target import add_history, far_away
from volstore.protocol.backup_jobs import Prune, Setup

DELAY = 0.35


def rows(options: Options) -> Iterator[Row]:
    with tempfile.TemporaryDirectory() as folder:
        node = Node(Path(folder))
        node.place.mkdir()
        fill(node.volume, 100, 1024)
        node.do(Setup, may_create=True)
        first = node.save(may_create=True).made
        known = [*add_history(node, first, options.scaled(720) - 1), first.id]

        def back_up() -> None:
            (node.volume / "changed").write_bytes(os.urandom(1024))
            report = node.save(parent=known[-1], known=tuple(known))
            if report.made is None or report.gone:
                raise RuntimeError(f"the backup has failed, or misses earlier backups: {report}")
            known.append(report.made.id)
            if node.do(Prune, folder=FOLDER, forget=(known[0],), known=tuple(known)).gone != (known.pop(0),):
                raise RuntimeError("the prune hasn't removed the oldest backup")

        with far_away(node, DELAY) as requests:

            def measured(case: str, work: Callable[[], object], most: int | None = None) -> Row:
                began, before = time.perf_counter(), len(requests)
                work()
                note = f"{short(time.perf_counter() - began)} s"
                return Row(case, len(requests) - before, " requests", most=most, note=note)

            yield measured("a restore on a host that has never read the target", lambda: node.must_restore(first.id))
            shutil.rmtree(node.folder / "home/cache")
            yield measured("such a host's first backup, with its check and its prune", back_up)
            yield measured("an ordinary backup, with its check and its prune", back_up, most=299)
            yield measured("a restore on the host that made the backup", lambda: node.must_restore(known[-1]))
