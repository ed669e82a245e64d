"""This node's host volumes: makes and removes them for the registry, and reports the existing ones.

It stores nothing: the registry's work lists them all, and making one twice is harmless. Programs rely on that: as
in Nomad, each start of the agent calls `create` again, so that they can mount what a reboot has unmounted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import structlog
from msgspec.structs import replace

from volstore.node.children import in_child
from volstore.node.codes import Backoff
from volstore.node.host_volume_plugins import MKDIR, CannotDo, HostVolumePlugins
from volstore.node.registry import Refused
from volstore.node.work import HostVolume, RegistryUnavailable, Work, WorkSource

LOOK_SECONDS = 60.0
"""Seconds between two checks whether volumes still exist."""
_LOOKS_AT_ONCE = 8
_RETRY = Backoff(1, 300)

log = structlog.get_logger()


class Outcomes(Protocol):
    async def host_volume(self, id: str, **outcome: Any) -> None:
        """Report the result for a volume. Raises Refused and RegistryUnavailable."""


class _Failure(NamedTuple):
    """A volume couldn't be made again, `times` in a row. The next try is `due` by the loop's clock."""

    reason: str
    times: int
    due: float


class HostVolumes:
    """A WorkSource decorator that handles the host volumes in the work. `changed` is called when the existing volumes
    change."""

    def __init__(
        self, source: WorkSource, outcomes: Outcomes, plugins: HostVolumePlugins, changed: Callable[[], None]
    ) -> None:
        self._source = source
        self._outcomes = outcomes
        self._plugins = plugins
        self._changed = changed
        self._wanted: dict[str, HostVolume] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._news = asyncio.Event()
        self._there: dict[str, HostVolume] = {}
        self._made: set[str] = set()
        """The volumes for which `create` has succeeded since the agent started."""
        self._failed: dict[str, _Failure] = {}
        self.versions: dict[str, str] = {}

    async def poll(self, index: int) -> Work:
        work = await self._source.poll(index)
        self._wanted = {volume.id: volume for volume in work.host_volumes}
        self._news.set()
        return work

    def attributes(self) -> dict[str, str]:
        """The plugins as node attributes, for the placement of volumes."""
        return {f"plugins.host_volume.{name}.version": version for name, version in self.versions.items()}

    def report(self) -> dict[str, Any]:
        """The existing volumes, for the node's report."""
        return {
            volume.name: {"ID": volume.id, "Name": volume.name, "Path": volume.host_path, "ReadOnly": False}
            for volume in self._there.values()
        }

    def missing(self) -> list[str]:
        """Says which of the volumes that were made here aren't back."""
        return [
            f"host volume {volume.name}: {self._failed[id].reason if id in self._failed else 'it is not there yet'}"
            for id, volume in self._wanted.items()
            if _should_exist(volume) and id not in self._there
        ]

    async def fingerprint(self) -> None:
        """Ask the plugins for their versions."""
        self.versions, refused = await self._plugins.versions()
        for name, why in refused.items():
            log.warning("host_volume_plugin_refused", plugin=name, reason=why)

    async def run(self) -> None:
        """Until cancelled."""
        try:
            while True:
                self._news.clear()
                due = self._start_tasks()
                await self._look()
                try:
                    async with asyncio.timeout_at(due):
                        await self._news.wait()
                except TimeoutError:
                    continue
        finally:
            tasks = list(self._tasks.values())
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _start_tasks(self) -> float:
        """Returns when to look again, by the loop's clock."""
        now = asyncio.get_running_loop().time()
        self._made &= self._wanted.keys()
        self._failed = {id: one for id, one in self._failed.items() if id in self._wanted and id not in self._made}
        for id, volume in self._wanted.items():
            if id in self._tasks:
                continue
            if volume.todo or volume.leaving:
                self._tasks[id] = asyncio.create_task(self._do(id))
            elif self._lacks_create(volume) and (id not in self._failed or self._failed[id].due <= now):
                self._tasks[id] = asyncio.create_task(self._make_again(volume))
        return min([now + LOOK_SECONDS, *(one.due for one in self._failed.values() if one.due > now)])

    def _lacks_create(self, volume: HostVolume) -> bool:
        """mkdir has nothing to mount, and a directory that is lost must not come back as an empty one."""
        by_program = volume.plugin_id not in (MKDIR, "") and not volume.registered
        return by_program and _should_exist(volume) and volume.id not in self._made

    async def _make_again(self, volume: HostVolume) -> None:
        """The registry hears only whether the volume is there: it would remove one that couldn't be made."""
        try:
            made = await self._plugins.create(volume)
            if made.path != volume.host_path:
                raise CannotDo(f"{volume.plugin_id} answered {made.path}, but the volume is at {volume.host_path}")
            self._made.add(volume.id)
            log.info("host_volume_done", doing="restore", volume=volume.id, name=volume.name)
        except CannotDo as error:
            log.warning("host_volume_failed", doing="restore", volume=volume.id, name=volume.name, reason=str(error))
            times = self._failed[volume.id].times + 1 if volume.id in self._failed else 1
            self._failed[volume.id] = _Failure(
                str(error), times, asyncio.get_running_loop().time() + _RETRY.after(times)
            )
        finally:
            del self._tasks[volume.id]
            self._news.set()

    async def _look(self) -> None:
        volumes = [one for one in self._wanted.values() if _should_exist(one) and not self._lacks_create(one)]
        at_once = asyncio.Semaphore(_LOOKS_AT_ONCE)

        async def exists(path: str) -> bool:
            async with at_once:
                return await _exists(path)

        found = await asyncio.gather(*(exists(volume.host_path) for volume in volumes))
        there = {volume.id: volume for volume, is_there in zip(volumes, found, strict=True) if is_there}
        if there != self._there:
            self._there = there
            self._changed()

    async def _do(self, id: str) -> None:
        """Make, change or remove one volume; repeat until it is done or no longer wanted."""
        failures = 0
        try:
            while (volume := self._wanted.get(id)) is not None and (volume.todo or volume.leaving):
                outcome = await self._outcome(volume)
                try:
                    await self._outcomes.host_volume(id, **outcome)
                except Refused as error:
                    log.info("host_volume_superseded", volume=id, reason=str(error))
                    return
                except RegistryUnavailable:
                    pass  # the step can be repeated
                else:
                    if not outcome.get("Error"):
                        self._done(volume, outcome.get("Path", ""))
                        return
                failures += 1
                if volume.todo and outcome.get("Error"):
                    return  # the registry removes a volume that couldn't be made
                await asyncio.sleep(_RETRY.after(failures))
        finally:
            del self._tasks[id]
            self._news.set()

    def _done(self, volume: HostVolume, path: str) -> None:
        """Remember it until newer work includes the result: otherwise it would be done again."""
        if volume.leaving:
            self._wanted.pop(volume.id, None)
        else:
            self._made.add(volume.id)
            self._wanted[volume.id] = replace(volume, host_path=path, todo=False)

    async def _outcome(self, volume: HostVolume) -> dict[str, Any]:
        doing = "remove" if volume.leaving else "make"
        try:
            if volume.leaving:
                await self._plugins.delete(volume)
                outcome: dict[str, Any] = {"Removed": True}
            else:
                made = await self._plugins.create(volume)
                outcome = {"Path": made.path, "CapacityBytes": made.bytes}
        except CannotDo as error:
            log.warning("host_volume_failed", doing=doing, volume=volume.id, name=volume.name, reason=str(error))
            return {"Error": str(error)}
        log.info("host_volume_done", doing=doing, volume=volume.id, name=volume.name)
        return outcome


def _should_exist(volume: HostVolume) -> bool:
    return bool(volume.host_path) and not volume.todo and not volume.leaving


async def _exists(path: str) -> bool:
    """Check in a child process: a dead server's mount never answers."""
    try:
        await in_child(Path(path).stat, about=path)
    except OSError:
        return False
    return True
