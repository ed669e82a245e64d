"""The program of volstore-reset.service, which turns a host whose root disk has failed into a dead host.

The kernel of such a host keeps DRBD connected, while no program there can give a volume up. So no standby may take
over. The kernel ends the host at an error of ext4, and a watchdog ends it if systemd hangs. Neither notices a disk that
hangs, or a failure of XFS or btrfs, so this program also reads from the disk.
"""

from __future__ import annotations

import json
import mmap
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

from volstore.common.private_files import replace_private
from volstore.csi import threads
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.protocol.replica_notes import RESET_RECORD

PROBE = Path("/var/lib/volstore/node/disk-probe")
HANGING_TICKS, FAILING_TICKS = 60, 5
"""A tick lasts a second or longer. Ticks are counted in place of time, because the clock of a paused guest may leap."""
_BLOCK = 4096
_PANIC = Path("/proc/sys/kernel/panic")
_FIRST_PID_NAMESPACE = 0xEFFFFFFC
_WATCHDOG = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager")
_WATCHDOG_SECONDS, _REBOOT_SECONDS = 120, 10

Command = list[str]


def has_own_kernel() -> bool:
    return Path("/proc/self/ns/pid").stat().st_ino == _FIRST_PID_NAMESPACE


def gaps(table: mountinfo.MountTable, watchdog: Path = Path("/dev/watchdog")) -> Iterator[str]:
    """Say which failures of this host may go unnoticed."""
    if (mount := table.holding(os.path.realpath(PROBE))) and mount.fs_type == "zfs":
        yield f"{mount.point} is on ZFS, which may answer reads from memory, so a failed disk may not reset this host"
    if not watchdog.exists():
        yield (
            "this host has no watchdog device, so it isn't reset if systemd hangs while the disk works. "
            "A virtual machine gets such a device in its hypervisor's settings"
        )


def read_probe(descriptor: int, block: mmap.mmap) -> None:
    """Raises OSError. Unlike a write, this read also works on a file system that is full or frozen."""
    if os.fstatvfs(descriptor).f_flag & os.ST_RDONLY:
        raise OSError("its file system has become read-only")
    os.preadv(descriptor, [block], 0)


def wait_for_failure(start_read: Callable[[], Future[None]], tick: Callable[[], object]) -> str:
    """Return why the disk counts as failed."""
    failures = 0
    while True:
        reading = start_read()
        for _ in range(HANGING_TICKS):
            tick()
            if reading.done():
                break
        else:
            return f"a read has waited for {HANGING_TICKS} s"
        error = reading.exception()
        failures = failures + 1 if isinstance(error, OSError) else 0
        if failures >= FAILING_TICKS:
            return str(error)


def _changes() -> list[tuple[Command, Command]]:
    """Return each command that changes the host, with the command that undoes it. The owner's own time-outs stay."""
    changes, table = [], mountinfo.read()
    for mount in {table.holding("/"), table.holding(os.path.realpath(PROBE))}:
        if mount is not None and mount.fs_type == "ext4" and not mount.read_only:
            options = Path("/proc/fs/ext4", Path("/sys/dev/block", mount.device).resolve().name, "options")
            before = next(line for line in options.read_text().split() if line.startswith("errors="))
            remount = ["mount", "--options-source=mtab", mount.point, "-o"]
            changes.append(([*remount, "remount,errors=panic"], [*remount, f"remount,{before}"]))
    if int(_PANIC.read_text()) == 0:
        write = ["sh", "-c", f'echo "$0" > {_PANIC}']
        changes.append(([*write, str(_REBOOT_SECONDS)], [*write, "0"]))
    if _run(["systemctl", "show", "--value", "--property=RuntimeWatchdogUSec"]) == "0":
        setting = ["busctl", "set-property", *_WATCHDOG, "RuntimeWatchdogUSec", "t"]
        changes.append(([*setting, str(_WATCHDOG_SECONDS * 10**6)], [*setting, "0"]))
    return changes


def _run(command: Command) -> str:
    """A failure is only logged, because the reads protect the host without these commands too, if more slowly."""
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    if done.returncode:
        sys.stderr.write(f"Warning: `{' '.join(command)}` has failed\n")
    return done.stdout.strip()


def _open_probe() -> Callable[[], None]:
    """Return a function that reads the probe. Its content is random, because btrfs would read a compressed file from
    memory. The buffer is made only once, so that a lack of memory can't pass for a failed disk."""
    if not PROBE.exists():
        replace_private(PROBE, os.urandom(_BLOCK))
    descriptor = os.open(PROBE, os.O_RDONLY | os.O_DIRECT | os.O_NOATIME)
    read = partial(read_probe, descriptor, mmap.mmap(-1, _BLOCK))
    read()  # A fault that outlasts a boot must not reset the host again and again.
    return read


def _reset(why: str) -> None:
    """An orderly reboot would wait for the disk."""
    with suppress(OSError):  # The message is for the console, and mustn't prevent the reset.
        Path("/dev/kmsg").write_text(f"<0>volstore resets this host, because its disk has failed: {why}\n")
    Path("/proc/sysrq-trigger").write_text("b")


def _stop(number: int, frame: object) -> NoReturn:
    sys.exit(0)


def main() -> None:
    if os.environ.get("RUNTIME_DIRECTORY") != str(RESET_RECORD.parent) or not has_own_kernel():
        sys.exit("Error: this program runs only as volstore-reset.service, and not in a container")
    try:
        read = _open_probe()
    except OSError as error:
        sys.exit(f"Error: {PROBE}: {error.strerror or error}. Check its disk, and delete that file if it exists")
    # After a kill, the record has the settings from before the first start.
    changes = json.loads(RESET_RECORD.read_text()) if RESET_RECORD.exists() else _changes()
    replace_private(RESET_RECORD, json.dumps(changes).encode())
    signal.signal(signal.SIGTERM, _stop)
    try:
        for change, _ in changes:
            _run(change)
        syscalls.lock_memory()  # This program must not wait for its own code to be read from the failed disk.
        _reset(wait_for_failure(partial(threads.start, read), partial(time.sleep, 1)))
    finally:
        for _, undo in changes:
            _run(undo)
        RESET_RECORD.unlink()


if __name__ == "__main__":
    main()
