"""The two checks of a running service: whether its storage works, and the user's `--health-cmd`.

Each check runs in a child, one at a time. A check that hangs must neither stop `volstore run` nor pile up.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from volstore.common.tasks import wait_for
from volstore.common.text import shortened
from volstore.linux import mountinfo
from volstore.linux.storage_ways import ways_to
from volstore.linux.workload import Account, Child, Children, ending_of, memory_file, text_in
from volstore.linux.write_check import DEAD, write_a_block

STORAGE_INTERVAL = 3.0
_SECOND_LOOK = 0.5
"""Seconds after an error of the storage until the check that must confirm it."""
_FIRST_HEALTH_INTERVAL = 1.0
"""The longest pause between health checks until the first has passed."""


class StorageCheck:
    """Watches one mounted volume. `changed` is called when a verdict may have changed."""

    def __init__(
        self, children: Children, volume: str, directory: str, seconds: float, changed: Callable[[], None]
    ) -> None:
        self._children = children
        self._volume = volume
        self._directory = directory
        self._mount = mountinfo.read().holding(directory)
        self.ways = ways_to(directory)
        """How the volume reaches its storage. They are read now, as a disk that is lost may vanish from sysfs."""
        self._seconds = seconds
        self._changed = changed
        self._clock = asyncio.get_running_loop().time
        self._child: Child | None = None
        self._began = math.inf
        """When the check began that hasn't answered yet."""
        self._has_worked = False
        self._error = 0
        self._due = asyncio.Event()
        self.is_settled = False
        """Whether a check that began after the last `look_now` has ended."""

    @property
    def is_broken(self) -> bool:
        return bool(self._error)

    @property
    def is_hung(self) -> bool:
        return self._clock() - self._began >= self._seconds

    @property
    def doubt(self) -> str:
        """What seems to be wrong; "" if nothing does. It comes at half of the time limit, so that the standbys have
        looked at the storage when that is over."""
        if self._error:
            return f"the file system of {self._volume} is broken ({os.strerror(self._error)})"
        return (
            f"the storage of {self._volume} doesn't answer" if self._clock() - self._began >= self._seconds / 2 else ""
        )

    def look_now(self) -> None:
        self.is_settled = False
        self._due.set()

    async def watch(self) -> None:
        """Until cancelled. The last verdict stays then."""
        while True:
            self._due.clear()
            if error := await self._check():
                await asyncio.sleep(_SECOND_LOOK)
                error = await self._check()
            self._error, self.is_settled = error, not self._due.is_set()
            self._changed()
            await wait_for(self._due, STORAGE_INTERVAL)

    async def _check(self) -> int:
        """The number of the storage's error, or 0."""
        try:
            self._child = self._children.fork(partial(write_a_block, self._directory))
        except OSError:  # a host without memory or free process IDs says nothing about its storage
            return self._error
        self._began = self._clock()
        await self._child.ended.wait()
        self._began, error = math.inf, self._child.status or 0
        self._has_worked |= not error
        is_meant = error == errno.EROFS and not self._has_worked  # its mount options make it read-only
        return error if error in DEAD and not is_meant else 0

    async def end(self) -> None:
        """After `watch` was cancelled: a check that is still in the volume would keep it from being unmounted."""
        if not self.doubt:
            self._began = math.inf
        if self._child is not None:
            self._child.kill()
            await wait_for(self._child.ended, _SECOND_LOOK)

    async def until_recovered(self) -> None:
        """After `end`: withdraw a bad verdict if the storage comes back while something keeps the volume mounted here.
        Otherwise a host that is well again would be switched off. Each look is short, not to hold up the unmount."""
        while self.doubt:
            await asyncio.sleep(STORAGE_INTERVAL)
            is_mounted = mountinfo.read().holding(self._directory) == self._mount
            if not is_mounted or (self._child is not None and self._child.status is None):
                continue
            with contextlib.suppress(OSError):  # no process can be made now
                self._child = self._children.fork(partial(write_a_block, self._directory))
                if await wait_for(self._child.ended, 1) and self._child.status == 0:
                    self._began, self._error = math.inf, 0
                self._child.kill()


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The options of `--health-cmd`, in seconds."""

    command: str
    interval: float
    timeout: float
    retries: int
    start_period: float


class HealthCheck:
    def __init__(
        self,
        children: Children,
        health: Health,
        variables: Mapping[str, str],
        cgroup: Path | None,
        user: Account | None,
    ) -> None:
        self._health = health
        self._start = partial(children.start, ["/bin/sh", "-c", health.command], variables, cgroup=cgroup, user=user)
        self._child: Child | None = None
        self.has_passed = False
        """Whether a check has passed since the service started."""

    async def until_failed(self, say: Callable[[str], None]) -> str:
        """Check the service until it has failed too often in a row. Returns the last failure, in words."""
        health, clock, failures = self._health, asyncio.get_running_loop().time, 0
        counts_from = clock() + health.start_period
        while True:
            is_starting = not self.has_passed and clock() < counts_from
            await asyncio.sleep(min(health.interval, _FIRST_HEALTH_INTERVAL) if is_starting else health.interval)
            if not (failure := await self._check()):
                if failures or not self.has_passed:
                    say("its health check passes")
                failures, self.has_passed = 0, True
            elif is_starting:
                say("its health check hasn't passed yet")
            else:
                failures += 1
                if failures >= health.retries:
                    return f"its health check {failure}"
                say(f"its health check {failure} ({failures} of {health.retries})")

    async def _check(self) -> str:
        if self._child is not None and not await wait_for(self._child.ended, self._health.timeout):
            return "hangs, and can't be killed"
        try:
            with memory_file() as output:
                self._child = child = self._start(output=output)
                try:
                    await wait_for(child.ended, self._health.timeout)
                finally:
                    child.kill()
                last_line = text_in(output).strip().rpartition("\n")[2]
        except OSError as error:
            return f"can't be run: {error.strerror}"
        if child.status == 0:
            return ""
        return ending_of(child.status, self._health.timeout) + (f": {shortened(last_line, 150)}" if last_line else "")
