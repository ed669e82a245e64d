"""Finds plugins in a directory: `ID/csi.sock` is the socket of the plugin ID.

A plugin gets secrets, so only the agent's own user may be able to put one there. A plugin whose socket goes away stays
known, as unhealthy: its volumes still need it.
"""

from __future__ import annotations

import asyncio
import os
import re
import stat
from dataclasses import dataclass
from pathlib import Path

import structlog

from volstore.node.plugins import PluginChoices, Plugins

LOOK_SECONDS = 1.0
MOST_PLUGINS = 64
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_LONGEST_SOCKET = 107

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class PluginDirectory:
    """The directory, and the settings of its plugins."""

    path: Path
    choices: PluginChoices


class Discovery:
    """Adds to `plugins`. One that is known already keeps its socket."""

    def __init__(self, directory: PluginDirectory, plugins: Plugins) -> None:
        self._directory = directory
        self._plugins = plugins
        self._problems: set[str] = set()

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            self.look()

    def look(self) -> None:
        """Add new plugins. The log gets each problem once."""
        try:
            problems = {self._take(folder) for folder in sorted(self._directory.path.iterdir())} - {""}
        except OSError as error:
            problems = {f"{self._directory.path} can't be read: {error.strerror}"}
        for problem in sorted(problems - self._problems):
            log.warning("plugin_not_taken", reason=problem)
        self._problems = problems

    def _take(self, folder: Path) -> str:
        """Returns the problem, if there is one."""
        id, socket, directory = folder.name, folder / "csi.sock", self._directory
        try:
            if self._plugins.get(id) is not None or not socket.is_socket():
                return ""
            for path in (directory.path, folder):
                found = path.stat()
                if found.st_uid != os.geteuid() or found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
                    return f"{str(path)!r} must belong to the agent's user, and be writable by nobody else"
        except OSError as error:
            return f"{str(socket)!r} can't be read: {error.strerror}"
        if not _ID.fullmatch(id):
            return f"{id!r} is no plugin's ID: use letters, digits, and . _ -"
        if len(os.fsencode(socket)) > _LONGEST_SOCKET:
            return f"{socket} is too long for a socket: at most {_LONGEST_SOCKET} bytes"
        if len(self._plugins.all()) >= MOST_PLUGINS:
            return f"this agent has {MOST_PLUGINS} plugins already"
        self._plugins.add(id, directory.choices.settings(id, str(socket)))
        log.info("plugin_found", plugin=id, socket=str(socket))
        return ""
