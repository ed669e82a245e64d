"""When a host's disk counts as failed. Only the guests of tests/machines run the rest of the program."""

import itertools
import re
import subprocess
import sys
from concurrent.futures import Future
from pathlib import Path

import pytest

from volstore.hosts.plugins.replicated import reset, stalls
from volstore.linux.mounts import mountinfo

SLOW, NEVER = stalls.LEAST_TICKS, None
UNIT = (Path(reset.__file__).parent / "units/volstore-reset.service").read_text()
WRITES = "disk sda had stopped ending writes"


def verdict(*reads, stalled=lambda tick: 0, patience=SLOW, warnings=None):
    """Each read is the number of ticks that it takes, or its error. Returns None if the host outlives them all."""
    left, running, all_ticks = list(reads), [], itertools.count(1)

    def start_read():
        running[:] = Future(), left.pop(0) if left else "last", itertools.count(1)
        return running[0]

    def tick():
        future, read, ticks = running
        if read == "last":
            raise IndexError
        if isinstance(read, Exception):
            future.set_exception(read)
        elif next(ticks) == read:
            future.set_result(None)
        return reset.Stall(stalled(next(all_ticks)), WRITES, patience)

    try:
        return reset.wait_for_failure(start_read, tick, ([] if warnings is None else warnings).append)
    except IndexError:
        return None


def test_slow_reads_and_passing_errors_reset_nothing():
    errors = [OSError("failed")] * (reset.FAILING_TICKS - 1)
    assert verdict(SLOW, SLOW, *errors, 1, *errors, SLOW) is None


def test_a_disk_that_hangs_or_keeps_failing_has_failed():
    assert verdict(1, NEVER) == "its disk had stopped ending reads for 60 s"
    assert verdict(1, *[OSError("EIO")] * reset.FAILING_TICKS) == "its disk had failed: EIO"


def test_reads_that_a_cache_answers_hide_no_stall_of_the_writes():
    assert verdict(*[1] * SLOW, stalled=lambda tick: tick) is None
    assert verdict(*[1] * (SLOW + 1), stalled=lambda tick: tick) == f"{WRITES} for 60 s"


def test_reads_and_writes_may_stall_for_the_disks_time_out():
    assert verdict(180, stalled=lambda tick: tick, patience=180) is None
    assert verdict(NEVER, patience=180) == "its disk had stopped ending reads for 180 s"


def test_the_node_agent_learns_of_a_long_stall_and_of_its_end():
    warnings, last = [], reset.WARNING_TICKS
    verdict(*[1] * (last + 1), stalled=lambda tick: tick if tick <= last else 0, warnings=warnings)
    assert warnings == [""] * (last - 1) + [WRITES, ""]


def root_on(kind, device="0:9", source="disk"):
    return mountinfo.parse(f"1 0 {device} / / rw - {kind} {source} rw\n".encode())


def test_setup_names_the_failures_that_may_go_unnoticed(tmp_path, monkeypatch):
    monkeypatch.setattr(stalls, "BLOCK", tmp_path)
    (queue := tmp_path / "nvme0n1/queue").mkdir(parents=True)
    (on_zfs,) = reset.gaps(root_on("zfs"))
    assert on_zfs.startswith("volstore finds no disk under / (zfs)")
    btrfs = root_on("btrfs", source="/dev/nvme0n1")
    assert (list(reset.gaps(btrfs)), reset.own_devices(btrfs)) == ([], {queue.parent: Path("/dev/nvme0n1")})
    (queue / "io_timeout").write_text("4294966296\n")
    (too_patient,) = reset.gaps(btrfs)
    assert "a time-out of 4294966 s" in too_patient


@pytest.mark.parametrize(("present", "is_undone"), [("2min", True), ("5min", False)])
def test_the_watchdog_of_a_killed_older_process_is_taken_back_unless_the_owner_has_set_another(present, is_undone):
    setting, panic, ran = ["busctl", "set-property", "RuntimeWatchdogUSec", "t"], (["sh", "10"], ["sh", "0"]), []
    recorded = [panic, ([*setting, "120000000"], [*setting, "0"])]
    assert reset.without_watchdog(recorded, lambda command: ran.append(command) or present) == [panic]
    assert ran[1:] == [[*setting, "0"]] * is_undone


def test_a_stop_spares_the_commands_that_undo_the_changes():
    assert "\nKillMode=mixed\n" in UNIT


def test_the_units_command_reaches_the_program_which_runs_only_as_that_unit():
    (words,) = re.findall(r"^ExecStart=\S+/bin/volstore (.+)$", UNIT, re.MULTILINE)
    ended = subprocess.run([sys.executable, "-m", "volstore", *words.split()], env={}, capture_output=True, text=True)
    assert (ended.returncode, "runs only as volstore-reset.service" in ended.stderr) == (1, True)


_WITH_A_FAILING_DISK = """
import os, pathlib, sys
from volstore.hosts.plugins.replicated import reset

def lock_memory():
    sys.addaudithook(lambda event, about: event == "import" and print("imports", about[0]))
    reset.os.preadv = lambda *arguments: os.close(-1)

folder = pathlib.Path(os.environ["RUNTIME_DIRECTORY"])
reset.PROBE, reset.RESET_RECORD, reset.DISK_TROUBLE, reset._DRBD = (folder / name for name in "abcd")
reset.has_own_kernel, reset._changes, reset._device_of = lambda: True, lambda table: [], lambda mount: None
reset._reset, reset.syscalls.lock_memory, reset.time.sleep = print, lock_memory, lambda seconds: os.sched_yield()
reset.stalls.LEAST_TICKS = sys.maxsize
reset.main()
"""


def test_the_program_loads_no_module_once_it_watches(tmp_path):
    """A lazy import, also in Python's own library, would wait for the failed disk for ever."""
    command, variables = [sys.executable, "-c", _WITH_A_FAILING_DISK], {"RUNTIME_DIRECTORY": tmp_path}
    printed = subprocess.check_output(command, env=variables, text=True, timeout=60)
    assert printed == "its disk had failed: [Errno 9] Bad file descriptor\n"
