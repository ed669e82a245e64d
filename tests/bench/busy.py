"""Keeps this machine's cores and a disk busy, as the services beside a server do."""

import multiprocessing
import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

CORES = os.cpu_count() or 1
WRITTEN_MIB = 32
"""The writer writes and syncs so much, and then rests for a second."""
_TURN = 0.1


@contextmanager
def busy(folder: Path) -> Iterator[None]:
    """Run one burner for each core, and one writer in `folder`. They also end if this process is killed."""
    with ExitStack() as running:
        for work, *arguments in [(_write, folder / "written"), *[(_burn,)] * CORES]:
            process = multiprocessing.get_context("fork").Process(target=work, args=(os.getpid(), *arguments))
            process.start()
            running.callback(process.join)
            running.callback(process.kill)
        yield


def _burn(parent: int) -> None:
    """Compute, except while other work alone keeps all cores busy."""
    os.setsid()  # The kernel shares the processors among sessions, as it does among systemd's services.
    while os.getppid() == parent:
        runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
        end = time.monotonic() + _TURN
        if runnable > CORES + 1:
            time.sleep(_TURN)
        while time.monotonic() < end:
            pass


def _write(parent: int, path: Path) -> None:
    data = os.urandom(WRITTEN_MIB << 20)
    while os.getppid() == parent:
        with path.open("wb") as file:
            file.write(data)
            os.fsync(file.fileno())
        time.sleep(1)
