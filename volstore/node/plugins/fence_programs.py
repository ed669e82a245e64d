"""Runs fence programs: ClusterLabs' fence agents, or others that behave like them.

A program gets `name=value` lines on its standard input, the action last. `off` exits with 0 if it succeeded. `status`
exits with 0 for "on", and with 2 for "off".
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import NamedTuple

from volstore.common.fence_devices import OFF_SECONDS, STATUS_SECONDS, device_error, is_credential
from volstore.linux import children
from volstore.node.work import FenceDevice

ON, OFF, FAILED = "on", "off", "failed"
_STATUS = {0: ON, 2: OFF}
_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}
_SHOWN = 400
"""The most characters of a program's last words."""
_TELLING = 4
"""A value of fewer characters stays in a message, unless it is a credential: it would blank unrelated words."""


class Found(NamedTuple):
    """`unanswered`: a program was cut short, so the device may still execute what it was asked for."""

    result: str
    message: str = ""
    unanswered: bool = False


class FencePrograms:
    """The programs in `directory`."""

    def __init__(
        self, directory: Path, *, off_seconds: float = OFF_SECONDS, status_seconds: float = STATUS_SECONDS
    ) -> None:
        self._directory = directory
        self._off_seconds = off_seconds
        self._status_seconds = status_seconds

    async def status(self, device: FenceDevice) -> Found:
        return await self._run(device, "status", _STATUS, self._status_seconds)

    async def switch_off(self, device: FenceDevice, seconds: float) -> Found:
        """OFF only if `off` succeeded and `status` confirms it: Python, too, exits with 2 for some errors. `off` ends
        within `seconds`."""
        found = await self._run(device, "off", {0: OFF}, min(self._off_seconds, seconds))
        return (await self.status(device))._replace(unanswered=False) if found.result == OFF else found

    async def _run(self, device: FenceDevice, action: str, results: dict[int, str], seconds: float) -> Found:
        if why := device_error(device.program, device.options):
            return Found(FAILED, why)
        path = self._directory / device.program
        lines = "".join(f"{name}={value}\n" for name, value in (*device.options.items(), ("action", action)))
        try:
            if unsafe := next(filter(_others_may_change, (path.parent, path.resolve().parent, path)), None):
                return Found(FAILED, f"{unsafe} must belong to root, and be writable by nobody else")
            environment = {**_ENVIRONMENT, "HOME": os.environ.get("HOME", "/root")}
            ended = await children.run([str(path)], environment, seconds=seconds, text=lines.encode())
        except TimeoutError:
            return Found(FAILED, f"{action} hasn't ended within {seconds:.0f} s", unanswered=True)
        except OSError as error:
            return Found(FAILED, f"can't run {path}: {error.strerror}")
        if ended.code in results:
            return Found(results[ended.code])
        how = f"exited with {ended.code}" if ended.code >= 0 else f"was ended by signal {-ended.code}"
        words = " ".join(_without_secrets(ended.err.strip() or ended.out, device).split())[-_SHOWN:]
        return Found(FAILED, f"{action} {how}{': ' if words else ''}{words}", unanswered=ended.code < 0)


def _others_may_change(path: Path) -> bool:
    """The agent's own user counts as root: it could run anything anyway."""
    facts = path.stat()
    return facts.st_uid not in (0, os.geteuid()) or bool(facts.st_mode & (stat.S_IWGRP | stat.S_IWOTH))


def _without_secrets(text: str, device: FenceDevice) -> str:
    """Programs quote their options, for example one that they don't know."""
    values = (value for name, value in device.options.items() if is_credential(name) or len(value) >= _TELLING)
    for value in sorted(values, key=len, reverse=True):
        text = text.replace(value, "***")
    return text
