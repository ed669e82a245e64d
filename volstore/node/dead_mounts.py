"""Finds FUSE mounts whose process has ended, as it does with its plugin. They stay in the table of mounts, and every
access fails."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
from collections.abc import Callable

import structlog

from volstore.node.children import TookTooLong, in_child
from volstore.node.host import Host

LOOK_SECONDS = 60.0

log = structlog.get_logger()


class DeadMounts:
    """`found` gets the device of each dead file system below the base."""

    def __init__(self, host: Host, found: Callable[[str], None]) -> None:
        self._host = host
        self._found = found
        self._due = asyncio.Event()
        self._hanging: set[str] = set()
        """Devices that aren't asked again before a plugin changes: each try may leave a process behind."""

    def plugin_changed(self) -> None:
        self._hanging.clear()
        self._due.set()

    async def watch(self) -> None:
        """Until cancelled."""
        below = self._host.paths.base + "/p/"
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_SECONDS):
                    await self._due.wait()
            self._due.clear()
            points = {
                mount.device: mount.point
                for mount in self._host.table()
                if mount.fs_type.startswith("fuse") and mount.point.startswith(below)
            }
            self._hanging &= points.keys()
            for device, point in points.items():
                if device not in self._hanging and await self._is_dead(device, point):
                    log.warning("mount_dead", path=point)
                    self._found(device)

    async def _is_dead(self, device: str, point: str) -> bool:
        try:
            await in_child(lambda: os.statvfs(point))
        except TookTooLong:
            self._hanging.add(device)
        except OSError as error:
            return error.errno in (errno.ENOTCONN, errno.ECONNABORTED)
        return False
