"""Runs a program without using threads: this process forks (children.py), so it must have only one."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from tempfile import TemporaryFile

from volstore.node.children import pidfd_open

LARGEST_OUTPUT = 64 * 1024
"""The most bytes read of a program's output."""


@dataclass(frozen=True, slots=True)
class Ended:
    """`code` is negative for a signal; texts are cut at LARGEST_OUTPUT."""

    code: int
    out: str
    err: str


async def run(arguments: list[str], environment: Mapping[str, str], *, seconds: float) -> Ended:
    """Raises OSError if it can't be started, TimeoutError if it doesn't end: it is killed then, with its children."""
    with TemporaryFile() as out, TemporaryFile() as err:
        process = subprocess.Popen(  # noqa: ASYNC220 - asyncio's own would start a thread
            arguments,
            env=dict(environment),
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=err,
            start_new_session=True,
        )
        ended, loop = asyncio.Event(), asyncio.get_running_loop()
        descriptor = pidfd_open(process.pid)

        def reap() -> None:
            loop.remove_reader(descriptor)
            os.close(descriptor)
            process.wait()
            ended.set()

        loop.add_reader(descriptor, reap)
        try:
            async with asyncio.timeout(seconds):
                await ended.wait()
        finally:
            if not ended.is_set():  # A file system that hangs may keep it for long. It is reaped when it ends.
                os.killpg(process.pid, signal.SIGKILL)
        texts = []
        for file in (out, err):
            file.seek(0)
            texts.append(file.read(LARGEST_OUTPUT).decode(errors="replace"))
        return Ended(process.returncode, *texts)
