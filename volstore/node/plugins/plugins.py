"""The plugins of this host: connects to each, reads its fingerprint, and watches its health."""

from __future__ import annotations

import asyncio
import os
import re
import stat
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import structlog

from volstore.csi.calls import CallFailed, Driver
from volstore.csi.codes import NOT_SENT, UNKNOWN, classify
from volstore.node.plugins.fingerprint import BadDriver, Fingerprint, probe, take_fingerprint
from volstore.node.reconcile.record import PluginView
from volstore.node.settings import PluginDirectory, PluginSettings

PROBE_SECONDS = 30.0
"""Seconds between two probes of a healthy plugin. A lost connection is noticed at once."""
MISSED_PROBES = 2
"""Unanswered probes in a row after which a plugin is unhealthy."""
DIAL_SECONDS = 0.5
LONGEST_DIAL_SECONDS = 5.0
"""Backoff in seconds between tries to connect to a missing plugin."""
MOST_NODE_CALLS = 8
"""The most parallel node calls to one plugin, each for another volume."""


class Plugin:
    """One plugin. `fingerprint` is the last one taken; `why_not` is empty while it is healthy."""

    def __init__(self, plugin_id: str, settings: PluginSettings, on_change: Callable[[str], None]) -> None:
        self.id = plugin_id
        self.settings = settings
        self.fingerprint: Fingerprint | None = None
        self.why_not = f"plugin {plugin_id} hasn't answered yet"
        self.driver = Driver(settings.socket)
        self.node_calls = asyncio.Semaphore(MOST_NODE_CALLS)
        self.controller_calls = asyncio.Semaphore(1)
        self._on_change = on_change

    def view(self) -> PluginView:
        return PluginView(
            why_not=self.why_not,
            stages=self.fingerprint is not None and self.fingerprint.stages,
            trusts_read_only=self.settings.trust_read_only,
            verifies=self.settings.verify_mounts,
        )

    async def watch(self) -> None:
        """Keep `fingerprint` and `why_not` up to date, until cancelled."""
        wait_seconds = DIAL_SECONDS
        while True:
            try:
                fingerprint = await take_fingerprint(
                    self.driver, as_controller=self.settings.controller, as_node=self.settings.node
                )
                ready = await probe(self.driver)
            except (CallFailed, BadDriver) as error:
                self._is(f"plugin {self.id} can't be used: {error}")
            else:
                self._is("" if ready else f"plugin {self.id} is still starting", fingerprint)
                if ready:
                    wait_seconds = DIAL_SECONDS
                    await self._while_well()
                    continue
            await asyncio.sleep(wait_seconds)
            wait_seconds = min(2 * wait_seconds, LONGEST_DIAL_SECONDS)

    async def _while_well(self) -> None:
        """Probe a healthy plugin. Returns when its fingerprint must be read again."""
        missed = 0
        while True:
            try:
                async with asyncio.timeout(PROBE_SECONDS):
                    await self.driver.lost()
            except TimeoutError:
                pass
            else:
                self._is(f"plugin {self.id} has closed its connection")
                return
            try:
                ready = await probe(self.driver)
            except CallFailed as error:
                missed += 1
                timed_out = error.code == "DEADLINE_EXCEEDED"
                if timed_out and missed < MISSED_PROBES:
                    continue
                self._is(f"plugin {self.id} is unhealthy: {error}")
                if not timed_out and classify("Probe", error.code) in (UNKNOWN, NOT_SENT):
                    return
            else:
                missed = 0
                self._is("" if ready else f"plugin {self.id} is starting again")

    def _is(self, why_not: str, fingerprint: Fingerprint | None = None) -> None:
        if fingerprint is None:
            fingerprint = self.fingerprint
        if (why_not, fingerprint) != (self.why_not, self.fingerprint):
            self.why_not, self.fingerprint = why_not, fingerprint
            self._on_change(self.id)

    def close(self) -> None:
        self.driver.close()


class Plugins:
    """All plugins of this host by their IDs. `on_change` gets a plugin's ID when its health or fingerprint changes."""

    def __init__(self, settings: Mapping[str, PluginSettings], on_change: Callable[[str], None]) -> None:
        self._plugins = {plugin_id: Plugin(plugin_id, one, on_change) for plugin_id, one in settings.items()}
        self._on_change = on_change
        self._watching: list[asyncio.Task[Any]] = []
        self._started = False

    def add(self, plugin_id: str, settings: PluginSettings) -> None:
        """Add a plugin with a new ID, before or after the start."""
        plugin = self._plugins[plugin_id] = Plugin(plugin_id, settings, self._on_change)
        if self._started:
            self._watching.append(asyncio.create_task(plugin.watch()))

    def start(self) -> None:
        self._started = True
        self._watching = [asyncio.create_task(plugin.watch()) for plugin in self._plugins.values()]

    async def close(self) -> None:
        for task in self._watching:
            task.cancel()
        await asyncio.gather(*self._watching, return_exceptions=True)
        for plugin in self._plugins.values():
            plugin.close()

    def all(self) -> list[Plugin]:
        return list(self._plugins.values())

    def get(self, plugin_id: str) -> Plugin | None:
        return self._plugins.get(plugin_id)

    def view(self, plugin_id: str) -> PluginView:
        plugin = self._plugins.get(plugin_id)
        return plugin.view() if plugin else PluginView(why_not=f"this node has no plugin {plugin_id}")


# Finds plugins in a directory: `ID/csi.sock` is the socket of the plugin ID.
#
# A plugin gets secrets, so only the agent's own user may be able to put one there. A plugin whose socket goes away
# stays known, as unhealthy: its volumes still need it.


LOOK_SECONDS = 1.0
MOST_PLUGINS = 64
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_LONGEST_SOCKET = 107

log = structlog.get_logger()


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
