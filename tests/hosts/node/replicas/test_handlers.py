"""The real script that DRBD starts."""

import asyncio
import contextlib
import os
import signal
import subprocess
import time

import pytest

from volstore.hosts.node.replicas.drbd import BEFORE_RESYNC, FENCE_PEER
from volstore.hosts.node.replicas.handlers import Handlers
from volstore.protocol.replica_notes import Link


@pytest.fixture
def handlers(tmp_path, monkeypatch):
    monkeypatch.setattr("volstore.hosts.node.replicas.handlers._LONGEST_PROGRAM", 4096)
    monkeypatch.setattr("volstore.hosts.node.replicas.handlers._LOOK_SECONDS", 0)
    return Handlers(tmp_path / "handler", tmp_path / "it's a folder")


@pytest.fixture
def start(handlers):
    started = []

    def start(handler, device):
        started.append(subprocess.Popen([handlers.install(), handler, device], stderr=subprocess.DEVNULL))
        end = time.monotonic() + 60
        while handler not in handlers.waiting().get(7800, {}):
            assert time.monotonic() < end
            time.sleep(0.001)
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()


@pytest.mark.parametrize(
    ("handler", "device", "agrees", "code"),
    [
        (FENCE_PEER, "volstore-7800", True, 4),
        (FENCE_PEER, "volstore-7800", False, 1),
        (BEFORE_RESYNC, "minor-7800", True, 0),
        (BEFORE_RESYNC, "minor-7800", False, 1),
    ],
)
def test_a_handler_waits_for_its_answer(handlers, start, handler, device, agrees, code):
    process = start(handler, device)
    handlers.answer(handler, handlers.waiting()[7800][handler], agrees=agrees)
    assert (process.wait(60), handlers.waiting()) == (code, {})


def test_a_handler_that_is_told_to_stop_refuses(handlers, start):
    process = start(BEFORE_RESYNC, "minor-7800")
    while process.poll() is None:  # A signal that comes just before the shell's read doesn't interrupt that read.
        process.send_signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(0.2)
    assert (process.returncode, handlers.waiting()) == (1, {})


async def test_during_a_promotion_only_the_granted_handler_agrees(handlers, start):
    processes = start(FENCE_PEER, "volstore-7800"), start(BEFORE_RESYNC, "minor-7800")
    async with handlers.answering(7800, FENCE_PEER):
        while handlers.waiting():  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    assert [process.wait(60) for process in processes] == [4, 1]


async def test_a_spared_handler_can_still_agree_after_the_command(handlers, start):
    processes = start(FENCE_PEER, "volstore-7800"), start(BEFORE_RESYNC, "minor-7800")
    async with handlers.answering(7800, sparing=FENCE_PEER):
        while BEFORE_RESYNC in handlers.waiting()[7800]:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    handlers.answer(FENCE_PEER, handlers.waiting()[7800][FENCE_PEER], agrees=True)
    assert [process.wait(60) for process in processes] == [4, 1]


@pytest.mark.parametrize(
    ("how", "answers"),
    [
        ({}, [b"1\n", b"1\n"]),
        ({"agreeing": FENCE_PEER}, [b"4\n", b"1\n"]),
        ({"agreeing": BEFORE_RESYNC}, [b"1\n", b"0\n"]),
        ({"sparing": FENCE_PEER}, [None, b"1\n"]),
    ],
)
async def test_a_consent_is_for_one_handler_of_one_device_during_one_command(handlers, how, answers):
    def listen(minor, handler, pid=1):
        os.mkfifo(path := folder / f"{minor}.{handler}.{pid}")
        pipe = stack.enter_context(path.open("r+b", buffering=0))
        os.set_blocking(pipe.fileno(), False)
        return pipe

    async def read(*pipes):
        for _ in range(10):
            await asyncio.sleep(0)
        return [pipe.read() for pipe in pipes]

    (folder := handlers.split_brain_mark(7800).parent).mkdir()
    with contextlib.ExitStack() as stack:
        async with handlers.answering(7800, **how):
            assert await read(listen(7801, FENCE_PEER), listen(7801, BEFORE_RESYNC)) == [None, None]
            assert await read(listen(7800, FENCE_PEER), listen(7800, BEFORE_RESYNC)) == answers
        assert await read(listen(7800, FENCE_PEER, pid=2)) == [None]


def test_a_handler_without_its_folder_refuses(handlers):
    program = handlers.install()
    handlers.split_brain_mark(7800).parent.rmdir()
    assert subprocess.call([program, BEFORE_RESYNC, "minor-7800"], stderr=subprocess.DEVNULL, timeout=60) == 1


def test_a_split_brain_leaves_a_mark(handlers):
    subprocess.run([handlers.install(), "split-brain", "minor-7801"], check=True, timeout=60)
    assert (handlers.split_brain_mark(7801).exists(), handlers.waiting()) == (True, {})


@pytest.mark.parametrize(("minor", "disconnects"), [(7800, True), (7801, False), (7802, False)])
def test_a_failed_disk_disconnects_only_a_primary_and_drbd_need_not_wait(
    handlers, tmp_path, monkeypatch, minor, disconnects
):
    (devices := tmp_path / "devices").write_text(
        "7800: cs:Connected ro:Primary/Secondary ds:Failed/UpToDate C r-----\n"
        "7801: cs:Connected ro:Secondary/Primary ds:Failed/UpToDate C r-----\n"
        "7802: cs:StandAlone ro:Primary/Unknown ds:Failed/Outdated C r-----\n"
    )
    monkeypatch.setattr("volstore.hosts.node.replicas.handlers._DEVICES", devices)
    for connected in (7800, 7801):
        handlers.note_link(connected, Link(f"ipv6:[fe80::2%7]:{connected}", f"ipv6:[fe80::4%7]:{connected}", "b"))
    (said, saying), (gate, opening) = os.pipe(), os.pipe()
    (drbdsetup := tmp_path / "drbdsetup").write_text(f'#!/bin/sh\ncat /dev/fd/{gate}\necho "$@" >/dev/fd/{saying}\n')
    drbdsetup.chmod(0o700)
    environment = {"PATH": f"{tmp_path}:{os.defpath}"}
    with os.fdopen(opening, "w"), os.fdopen(gate), os.fdopen(saying, "w"):  # drbdsetup waits for the end of this.
        command = [handlers.install(), "local-io-error", f"minor-{minor}"]
        assert subprocess.call(command, env=environment, pass_fds=[saying, gate], timeout=60) == 0
    with os.fdopen(said) as lines:
        assert lines.read() == "disconnect ipv6:[fe80::2%7]:7800 ipv6:[fe80::4%7]:7800 --force=yes\n" * disconnects
    assert handlers.waiting() == {}


def test_a_program_whose_path_the_kernel_cannot_hold_is_refused(tmp_path):
    with pytest.raises(OSError, match="at most 79 bytes"):
        Handlers(tmp_path / ("x" * 80), tmp_path / "pipes").install()


def test_a_program_that_the_kernel_cannot_start_is_refused(handlers):
    handlers.install().chmod(0o600)
    with pytest.raises(OSError, match="noexec"):
        handlers.install()


def test_a_program_with_another_text_is_replaced(handlers):
    script = handlers.install().read_text()
    handlers.install().write_text("#!/bin/sh\n")
    assert handlers.install().read_text() == script
