"""Rebuilds the registry at an earlier moment, in a process of its own, started by the agent (`retention.py`).

    python -m volstore.agent.past_process DATA_DIR LAST [--index N | --time NANOSECONDS] [--key-file FILE]

It begins with the newest snapshot from before that moment and applies the log from there, up to log entry LAST at most.
Standard output gets a line of JSON (`{"index": N, "time": NANOSECONDS, "doubt": TEXT}`), then the state as a snapshot.
On failure the exit code is 1, and standard error has the reason.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import sys
from pathlib import Path

from volstore.lean import import_structlog_alone

NICE = 10
"""The running node has priority on the processor."""


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("data_dir", type=Path)
    parser.add_argument("last", type=int)
    parser.add_argument("--index", type=int)
    parser.add_argument("--time", type=int)
    parser.add_argument("--key-file", type=Path)
    asked = parser.parse_args()
    os.nice(NICE)
    # The imports come here, after these two steps: for a short log they are most of the work.
    gc.disable()
    import_structlog_alone()
    import structlog

    from cluster.storage.disk import RealDisk
    from cluster.storage.records import JournalError
    from cluster.storage.snapshot_format import SnapshotDamaged
    from volstore.agent.keys import KeysError, node_keyring
    from volstore.agent.past import TooEarly, build
    from volstore.core.log_format import UnknownCommand

    gc.freeze()
    gc.enable()
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))  # standard output is for the state
    try:
        keys = node_keyring(asked.key_file, os.environ)
        machine = build(RealDisk(asked.data_dir, create=False), keys, asked.last, asked.index, asked.time)
    except (TooEarly, KeysError, JournalError, SnapshotDamaged, UnknownCommand, OSError, ValueError) as error:
        sys.stderr.write(str(error))
        return 1
    out = sys.stdout.buffer
    out.write(
        json.dumps({"index": machine.fsm.state.index, "time": machine.time, "doubt": machine.doubt}).encode() + b"\n"
    )
    for chunk in machine.capture().chunks():
        out.write(chunk)
    out.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())
