"""The program of volstore-reset.service, which turns a host whose disk has failed into a dead host.

The kernel of such a host keeps DRBD connected, while no program there can give a volume up. So no standby may take
over. The kernel ends the host at an error of ext4. It notices neither a disk that hangs nor a failure of XFS or btrfs,
so this program reads from the disk, and watches its writes (stalls.py). Nothing here waits for another file system or
for systemd, because a NAS that is away mustn't reset the host.
"""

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
from typing import NamedTuple, NoReturn

from volstore.common import paths
from volstore.common.private_files import replace_private
from volstore.hosts.csi import threads
from volstore.hosts.plugins.replicated import stalls
from volstore.linux import syscalls
from volstore.linux.mounts import ext4, mountinfo
from volstore.protocol.replica_notes import DISK_TROUBLE, RESET_RECORD

PROBE = Path("/var/lib/volstore/node/disk-probe")
FAILING_TICKS = 5
WARNING_TICKS = 20
"""After a stall of so many ticks the node agent tells the servers of it, because a failed disk can keep no note."""
_LONG_PATIENCE = 600
_BLOCK = 4096
_PANIC = Path("/proc/sys/kernel/panic")
_DRBD = Path("/proc/drbd")
_FIRST_PID_NAMESPACE = 0xEFFFFFFC
_WATCHDOG = "RuntimeWatchdogUSec"
_REBOOT_SECONDS = 10

Command = list[str]
Changes = list[tuple[Command, Command]]
"""Each command that changes the host, with the command that undoes it."""


class Stall(NamedTuple):
    """The longest stall of the host's writes and flushes, and for how many ticks the host's disks may stall."""

    ticks: int
    what: str
    patience: int


def has_own_kernel() -> bool:
    return Path("/proc/self/ns/pid").stat().st_ino == _FIRST_PID_NAMESPACE


def _own_mounts(table: mountinfo.MountTable) -> list[mountinfo.Mount]:
    """Return the mounts of the root and of the probe. The probe's comes last."""
    return list(dict.fromkeys(filter(None, (table.holding("/"), table.holding(os.path.realpath(PROBE))))))


def _device_of(mount: mountinfo.Mount) -> Path | None:
    """btrfs has no device with its number, so its source is asked. ZFS has no device at all."""
    named = stalls.BLOCK / Path(os.path.realpath(mount.source)).name
    found = named if mount.fs_type == "btrfs" else Path("/sys/dev/block", mount.device)
    return found.resolve() if found.exists() else None


def own_devices(table: mountinfo.MountTable) -> dict[Path, Path | None]:
    """Return the devices of the root and of the probe, each with the path to flush.

    A flush of ext4's device would first write all of its metadata out, which may take long on a healthy host. btrfs
    ignores the flush of a file that hasn't changed.
    """
    found: dict[Path, Path | None] = {}
    for mount in (mounts := _own_mounts(table)):
        if device := _device_of(mount):
            of_probe = PROBE if mount == mounts[-1] else None
            found[device] = Path("/dev", device.name) if mount.fs_type == "btrfs" else of_probe
    return found


def gaps(table: mountinfo.MountTable) -> Iterator[str]:
    """Say which failures of this host may go unnoticed."""
    for mount in _own_mounts(table):
        if _device_of(mount) is None:
            yield f"volstore finds no disk under {mount.point} ({mount.fs_type}), so a hang may not reset this host"
    if (seconds := stalls.patience(own_devices(table))) > _LONG_PATIENCE:
        yield f"this host's disk has a time-out of {seconds} s, so a hang resets this host only after that time"


def read_probe(descriptor: int, block: mmap.mmap) -> None:
    """Raises OSError. Unlike a write, this read also works on a file system that is full or frozen."""
    if os.fstatvfs(descriptor).f_flag & os.ST_RDONLY:
        raise OSError("its file system has become read-only")
    if ext4.has_had_errors(f"/proc/self/fd/{descriptor}"):  # A remount by the owner takes `errors=panic` away.
        raise OSError("its file system has recorded an error")
    os.preadv(descriptor, [block], 0)


def wait_for_failure(
    start_read: Callable[[], Future[None]], tick: Callable[[], Stall], warn: Callable[[str], None]
) -> str:
    """Return why the disk counts as failed. `warn` is called in each tick, with the trouble so far or with ""."""
    reading, waited, failures, failure = start_read(), 0, 0, ""
    while True:
        stall, waited = tick(), waited + 1
        if reading.done():
            error = reading.exception()
            failures, failure = (
                (failures + 1, f"its disk had failed: {error}") if isinstance(error, OSError) else (0, "")
            )
            reading, waited = start_read(), 0
        ticks, what = max((waited, "its disk had stopped ending reads"), (stall.ticks, stall.what))
        warn(failure or (what if ticks >= WARNING_TICKS else ""))
        if failures >= FAILING_TICKS:
            return failure
        if ticks > stall.patience:
            return f"{what} for {stall.patience} s"


def _tick(watch: stalls.Stalls, own: dict[Path, Path | None]) -> Stall:
    time.sleep(1)
    spare = stalls.spare_devices(_DRBD.read_text() if _DRBD.exists() else "")
    devices = {device: Path("/dev", device.name) for device in spare} | own
    return Stall(*watch.tick(devices), stalls.patience(devices))


def _warn(trouble: str) -> None:
    with suppress(OSError):  # A full /run costs only the reason, and mustn't prevent the reset.
        if trouble:
            replace_private(DISK_TROUBLE, trouble.encode())
        else:
            DISK_TROUBLE.unlink(missing_ok=True)


def _changes(table: mountinfo.MountTable) -> Changes:
    """A file system with recorded errors is left alone, because the same error would panic the host after each boot."""
    changes = []
    for mount in _own_mounts(table):
        if mount.fs_type == "ext4" and not mount.read_only and not ext4.has_had_errors(mount.point):
            options = Path("/proc/fs/ext4", Path("/sys/dev/block", mount.device).resolve().name, "options")
            before = next(line for line in options.read_text().split() if line.startswith("errors="))
            remount = ["mount", "--options-source=mtab", mount.point, "-o"]
            changes.append(([*remount, "remount,errors=panic"], [*remount, f"remount,{before}"]))
    if int(_PANIC.read_text()) == 0:
        write = ["sh", "-c", f'echo "$0" > {_PANIC}']
        changes.append(([*write, str(_REBOOT_SECONDS)], [*write, "0"]))
    return changes


def without_watchdog(recorded: Changes, run: Callable[[Command], str]) -> Changes:
    """Releases up to 0.6.0 also set systemd's watchdog. If such a process was killed, its setting is taken back here,
    unless the owner has changed the setting since."""
    for change, undo in recorded:
        if _WATCHDOG in change and run(["systemctl", "show", "--value", f"--property={_WATCHDOG}"]) == "2min":
            run(undo)
    return [(change, undo) for change, undo in recorded if _WATCHDOG not in change]


def _run(command: Command) -> str:
    """A failure is only logged, because the reads protect the host without these commands too, if more slowly."""
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    if done.returncode:
        sys.stderr.write(f"Warning: `{' '.join(command)}` has failed\n")
    return done.stdout.strip()


def _open_probe(table: mountinfo.MountTable) -> Callable[[], None]:
    """Return a function that reads the probe. Its content is random, because btrfs would read a compressed file from
    memory. The buffer is made only once, so that a lack of memory can't pass for a failed disk.

    A fault that outlasts a boot must not reset the host again and again. So the first read must work. And if the file
    system has recorded errors, the reads go to its device, because `errors=remount-ro` would make the probe fail.
    """
    if not PROBE.exists():
        replace_private(PROBE, os.urandom(_BLOCK))
    device = _device_of(_own_mounts(table)[-1])
    path = Path("/dev", device.name) if device and ext4.has_had_errors(PROBE) else PROBE
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_NOATIME)
    read = partial(read_probe, descriptor, mmap.mmap(-1, _BLOCK))
    read()
    return read


def _reset(why: str) -> None:
    """An orderly reboot would wait for the disk."""
    with suppress(OSError):  # The message is for the console, and mustn't prevent the reset.
        Path("/dev/kmsg").write_text(f"<0>volstore resets this host, because {why}\n")
    Path("/proc/sysrq-trigger").write_text("b")


def _stop(number: int, frame: object) -> NoReturn:
    sys.exit(0)


def main() -> None:
    if os.environ.get("RUNTIME_DIRECTORY") != str(RESET_RECORD.parent) or not has_own_kernel():
        sys.exit("Error: this program runs only as volstore-reset.service, and not in a container")
    table = mountinfo.read()
    try:
        read = _open_probe(table)
    except OSError as error:
        sys.exit(f"Error: {PROBE}: {error.strerror or error}. Check its disk, and delete that file if it exists")
    # After a kill, the record has the settings from before the first start.
    changes = (
        without_watchdog(json.loads(RESET_RECORD.read_text()), _run) if paths.exists(RESET_RECORD) else _changes(table)
    )
    replace_private(RESET_RECORD, json.dumps(changes).encode())
    signal.signal(signal.SIGTERM, _stop)
    try:
        for change, _ in changes:
            _run(change)
        watch = stalls.Stalls(lambda path: threads.start(partial(stalls.flush, path)))
        tick = partial(_tick, watch, own_devices(table))
        syscalls.lock_memory()  # This program must not wait for its own code to be read from the failed disk.
        _reset(wait_for_failure(partial(threads.start, read), tick, _warn))
    finally:
        for _, undo in changes:
            _run(undo)
        RESET_RECORD.unlink()


if __name__ == "__main__":
    main()
