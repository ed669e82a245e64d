"""Log lines reach their stream whole and in order, or are counted as dropped. A logging call never waits and never
fails."""

import fcntl
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from volstore.registry.server.logs import LARGEST_LINE, LogWriter, QueuedStream


def until(condition: Callable[[], bool], seconds: float = 10.0) -> None:
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.005)


@pytest.fixture
def pipe() -> Iterator[tuple[int, int]]:
    reader, writer = os.pipe()
    fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096)
    yield reader, writer
    os.set_blocking(reader, False)
    for _ in range(200):  # The writer's thread may be held up in it.
        try:
            if not os.read(reader, 1 << 20):
                break
        except BlockingIOError:
            time.sleep(0.001)
    os.close(reader)


def read(reader: int, size: int) -> bytes:
    found = b""
    while len(found) < size:
        found += os.read(reader, size - len(found))
    return found


@pytest.mark.parametrize("blocking", [True, False])
def test_output_that_a_slow_reader_leaves_waiting_comes_whole_and_in_order(
    pipe: tuple[int, int], blocking: bool
) -> None:
    reader, writer = pipe
    os.set_blocking(writer, blocking)
    log = LogWriter(writer)
    lines = [f"line {n} " + "x" * (n % 700) + "\n" for n in range(300)]
    for line in lines:
        log.write(line)
    assert not log.flush(0.05)
    assert read(reader, len("".join(lines))) == "".join(lines).encode()
    assert log.flush(5)
    assert (log.dropped, log.fault) == (0, "")


def test_a_line_that_finds_the_queue_full_is_counted_and_told_of_later(pipe: tuple[int, int]) -> None:
    reader, writer = pipe
    log, told = LogWriter(writer, most_bytes=10_000), list[tuple[int, str]]()
    log.written_again = lambda count, reason: told.append((count, reason))
    for _ in range(300):
        log.write("x" * 99 + "\n")
    # The queue takes 100 lines, and the pipe up to 40, as soon as the writer's thread gets its turn.
    assert 160 <= log.dropped <= 200
    assert "lines were dropped" in log.fault
    read(reader, 100 * (300 - log.dropped))
    until(lambda: sum(count for count, _reason in told) == log.dropped)
    assert told[-1][1] == "its reader was too slow"
    assert "the last one 0 s ago" in log.fault


def test_a_write_that_does_not_end_is_a_fault(pipe: tuple[int, int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("volstore.registry.server.logs.STALLED_AFTER", 0.05)
    log = LogWriter(pipe[1])
    log.write("x" * 8000 + "\n")
    until(lambda: log.fault.startswith("nobody reads it for"))
    assert not log.flush(0.1)  # nobody ever reads the pipe, so a flush that ignored its limit would hang here


def test_an_error_is_a_fault_until_the_line_could_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    reader, writer = os.pipe()
    monkeypatch.setattr("volstore.registry.server.logs._RETRY_AFTER", 0.01)
    log, told = LogWriter(99_999), list[tuple[int, str]]()
    log.written_again = lambda count, reason: told.append((count, reason))
    log.write("kept\n")
    until(lambda: log.fault == "Bad file descriptor")
    assert not log.flush(5)  # at once
    log.descriptor = writer
    assert read(reader, 5) == b"kept\n"
    until(lambda: told == [(0, "Bad file descriptor")])
    assert log.fault == ""
    os.close(reader)
    os.close(writer)


def test_no_text_and_no_want_of_threads_makes_it_raise(pipe: tuple[int, int], monkeypatch: pytest.MonkeyPatch) -> None:
    log = LogWriter(os.open(os.devnull, os.O_WRONLY))

    def none(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", none)
        log.write("lost\n")
    assert log.dropped == 1
    log.write("\ud800 surrogate\n")
    log.write("x" * (LARGEST_LINE + 1) + "\n")
    assert log.flush(5)
    assert log.dropped == 1


def test_a_stream_hands_over_whole_lines(pipe: tuple[int, int]) -> None:
    log = LogWriter(pipe[1])
    stream = QueuedStream(log)
    for text in ("one ", "line\nan", "other\nand\n"):
        print(text, end="", file=stream)
    assert read(pipe[0], 21) == b"one line\nanother\nand\n"
    assert (stream.isatty(), stream.fileno()) == (False, pipe[1])


_LOGS = """
import structlog, sys
from volstore.registry.server import logs
logs.configure("info", sys.argv[1])
class Secret:
    def __repr__(self):
        raise ValueError("no text of it")
structlog.get_logger("test").info("before", fine=1)
structlog.get_logger("test").info("breaks", what=Secret())
structlog.get_logger("test").error("after")
assert logs.dropped() == 1, logs.dropped()
raise RuntimeError("uncaught")
"""


@pytest.mark.parametrize("format_", ["json", "console"])
def test_a_line_that_cannot_be_made_is_counted_and_an_uncaught_error_still_shows(format_: str) -> None:
    ended = subprocess.run([sys.executable, "-c", _LOGS, format_], check=False, capture_output=True, text=True)
    assert ended.returncode == 1
    assert "before" in ended.stderr
    assert "after" in ended.stderr
    assert "breaks" not in ended.stderr
    assert "RuntimeError: uncaught\n" in ended.stderr
    assert "log_written_again" in ended.stderr
    assert "a line could not be formatted" in ended.stderr


_NAMES = """
import structlog
from volstore.registry.server import logs
logs.configure("info", "console")
structlog.get_logger("test").info("configuration", voters=("s1", "s2"), learners=(), ports=[4646])
"""


def test_the_log_for_people_lists_names_without_brackets() -> None:
    ended = subprocess.run([sys.executable, "-c", _NAMES], check=True, capture_output=True, text=True)
    assert ended.stderr.split()[-3:] == ["learners=", "ports=4646", "voters=s1,s2"]


_LIBRARY = """
import logging
from volstore.registry.server import logs
logs.configure("info", "json")
for _ in range(1000):
    logging.getLogger("asyncio").warning("SSL connection is closed")
logging.getLogger("asyncio").error("Task %s failed", "t1", exc_info=ValueError("why"))
logging.getLogger("asyncio").info("Using selector")
"""


def test_a_message_that_a_library_repeats_is_one_line_of_the_log() -> None:
    ended = subprocess.run([sys.executable, "-c", _LIBRARY], check=True, capture_output=True, text=True)
    first, second = (json.loads(line) for line in ended.stderr.splitlines())
    assert (first["event"], first["library"], first["level"]) == ("library_message", "asyncio", "warning")
    assert first["text"] == "SSL connection is closed"
    assert (second["text"], second["level"]) == ("Task t1 failed", "error")
    assert "ValueError: why" in second["exception"]


def test_a_library_whose_message_cannot_be_made_goes_on() -> None:
    script = """
import logging
from volstore.registry.server import logs
logs.configure("info", "json")
logging.getLogger("a").warning("%d tasks", "some")
logging.getLogger("b").warning(["no", "text"])
logging.getLogger("c").warning("on")
"""
    ended = subprocess.run([sys.executable, "-c", script], check=True, capture_output=True, text=True)
    assert "a line could not be formatted" in ended.stderr


def test_a_stderr_that_is_closed_takes_no_file_of_the_registry_for_it(tmp_path: Path) -> None:
    script = """
import os, sys
from volstore.registry.server import logs
kept = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
assert kept == 2, kept
logs.configure("info", "json")
import structlog
structlog.get_logger("test").info("line")
assert logs.flush(5)
sys.exit(os.fstat(kept).st_size)
"""
    with_closed = 'exec "$0" -c "$1" "$2" 2>&-'
    file = str(tmp_path / "journal")
    ended = subprocess.run(["sh", "-c", with_closed, sys.executable, script, file], check=False)
    assert ended.returncode == 0


def test_a_flush_waits_for_the_line_that_reports_dropped_lines(pipe: tuple[int, int]) -> None:
    writer, is_reporting, may_report = LogWriter(pipe[1]), threading.Event(), threading.Event()

    def report(dropped: int, reason: str) -> None:
        is_reporting.set()
        may_report.wait(60)
        writer.write(f"{dropped} dropped\n")

    writer.written_again = report
    writer.lost()
    writer.write("on\n")
    assert is_reporting.wait(60)
    threading.Timer(0.1, may_report.set).start()
    assert writer.flush(60)
    assert os.read(pipe[0], 99) == b"on\n1 dropped\n"
