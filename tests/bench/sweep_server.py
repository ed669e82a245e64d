"""A server for the sweep. It begins with a prepared state instead of an empty one, and notes its longest pass.

    python -m tests.bench.sweep_server STATE PASS agent …

The file STATE has the chunks of a snapshot. The file PASS gets the most processor time, in seconds, that the event
loop's thread has used between two ticks of a timer. The sweep sets it to 0 before each request.
"""

import asyncio
import mmap
import runpy
import sys
import time
from pathlib import Path

from volstore.registry.server import gc_policy, watched_fsm

TICK = 0.005


def shared_number(path: Path) -> memoryview[float]:
    with path.open("r+b") as file:
        return memoryview(mmap.mmap(file.fileno(), 8)).cast("d")


def main() -> None:
    state, longest = Path(sys.argv.pop(1)), shared_number(Path(sys.argv.pop(1)))
    make, start = watched_fsm.Fsm, gc_policy.start

    def prepared():
        fsm = make()
        with state.open("rb") as file:
            fsm.restore(iter(lambda: file.read(1 << 20), b""))
        return fsm

    def tick(before: float) -> None:
        now = time.thread_time()
        longest[0] = max(longest[0], now - before)
        asyncio.get_running_loop().call_later(TICK, tick, now)

    def start_with_ticks() -> None:
        start()
        tick(time.thread_time())

    watched_fsm.Fsm, gc_policy.start = prepared, start_with_ticks
    runpy.run_module("volstore", run_name="__main__")


if __name__ == "__main__":
    main()
