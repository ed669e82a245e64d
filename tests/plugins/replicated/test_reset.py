"""When a host's disk counts as failed. Only the guests of tests/machines run the rest of the program."""

import itertools
from concurrent.futures import Future
from pathlib import Path

import pytest

from volstore.linux.mounts import mountinfo
from volstore.plugins.replicated import reset

SLOW, NEVER = reset.HANGING_TICKS, None


def verdict(*reads):
    """Each read is the number of ticks that it takes, or its error. Returns None if the host outlives them all."""
    left, running = list(reads), []

    def start_read():
        running[:] = Future(), left.pop(0), itertools.count(1)
        return running[0]

    def tick():
        future, read, ticks = running
        if isinstance(read, Exception):
            future.set_exception(read)
        elif next(ticks) == read:
            future.set_result(None)

    try:
        return reset.wait_for_failure(start_read, tick)
    except IndexError:
        return None


def test_slow_reads_and_passing_errors_reset_nothing():
    errors = [OSError("failed")] * (reset.FAILING_TICKS - 1)
    assert verdict(SLOW, SLOW, *errors, 1, *errors, SLOW) is None


def test_a_disk_that_hangs_or_keeps_failing_has_failed():
    assert verdict(1, NEVER) == "a read has waited for 60 s"
    assert verdict(1, *[OSError("failed")] * reset.FAILING_TICKS) == "failed"


def test_setup_names_the_failures_that_may_go_unnoticed(tmp_path):
    def gaps(root, watchdog):
        return list(reset.gaps(mountinfo.parse(f"1 0 0:9 / / rw - {root} disk rw\n".encode()), watchdog))

    assert gaps("ext4", tmp_path) == []
    on_zfs, without_watchdog = gaps("zfs", tmp_path / "absent")
    assert on_zfs.startswith("/ is on ZFS")
    assert "no watchdog device" in without_watchdog


def test_a_stop_spares_the_commands_that_undo_the_changes():
    assert "\nKillMode=mixed\n" in (Path(reset.__file__).parent / "units/volstore-reset.service").read_text()


def test_the_program_runs_only_as_its_unit(monkeypatch):
    monkeypatch.delenv("RUNTIME_DIRECTORY", raising=False)
    monkeypatch.setattr(reset, "_open_probe", lambda: pytest.fail("it went on"))
    with pytest.raises(SystemExit, match="runs only as"):
        reset.main()
