"""Measures the mounted volumes: their plugins say how full and how well they are, or else their file systems do.

No step of a volume waits for a measure, and a measure that hangs holds up no other.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

import msgspec
import structlog
from msgspec.structs import replace

from volstore.common.text import shortened
from volstore.csi.calls import CallFailed, secrets_in, shown
from volstore.linux.children import TookTooLong, ask_child, slot
from volstore.linux.mountinfo import Mount, MountTable
from volstore.node.plugins.plugins import Plugin
from volstore.node.reconcile import requests
from volstore.node.reconcile.paths import VolumeKey
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.reconcile.record import DONE
from volstore.node.work import Measure, RegistryUnavailable, Usage

ROUND_SECONDS = 20.0
SECONDS_A_VOLUME = 0.06
"""All volumes are measured once in a round. With many volumes a round takes longer."""
LOOK_SECONDS = 1.0
"""Between two rounds, new mounts are looked for so often."""
CALL_SECONDS = 30.0
REST_FACTOR, LONGEST_REST = 20, 300.0
"""Some drivers walk the whole volume. They rest so many times as long as that took, for so many seconds at most."""
_AT_ONCE, _SLOW_SECONDS = 2, 1.0
"""The most measures by one plugin at once. A slow one doesn't count."""
_GATHER_SECONDS, _IN_A_REPORT, _LONGEST_MESSAGE = 1.0, 100, 300

log = structlog.get_logger()


class Usages:
    """`table` returns the host's mounts. `report` tells the registry, and raises RegistryUnavailable."""

    def __init__(
        self,
        reconciler: Reconciler,
        table: Callable[[], MountTable],
        report: Callable[[list[Measure]], Awaitable[None]],
    ) -> None:
        self._reconciler = reconciler
        self._table = table
        self._report = report
        self._latest: dict[VolumeKey, Measure] = {}
        """Of the mounted volumes."""
        self._rests: dict[VolumeKey, float] = {}
        """Until when a volume isn't measured again; no entry before its first measure."""
        self._unsent: dict[VolumeKey, Measure] = {}
        self._to_send = asyncio.Event()
        self._slots: defaultdict[str, asyncio.Semaphore] = defaultdict(partial(asyncio.Semaphore, _AT_ONCE))

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._send())
            next_round = 0.0
            while True:
                await asyncio.sleep(LOOK_SECONDS)
                mounted = {key for key in self._reconciler.wanted if self._target(key)}
                for gone in self._rests.keys() - mounted:
                    del self._rests[gone]
                    self._latest.pop(gone, None)
                due, now = mounted - self._rests.keys(), time.monotonic()
                if now >= next_round:
                    due |= {key for key, until in self._rests.items() if until <= now}
                    next_round = now + max(ROUND_SECONDS, len(mounted) * SECONDS_A_VOLUME)
                for key in due:
                    self._rests[key] = math.inf
                    tasks.create_task(self._measure(key))

    def shown(self, plugin_id: str, external_id: str) -> dict[str, Any]:
        """The fields that `volstore mounts` has of a volume."""
        found = self._latest.get(VolumeKey(plugin_id, external_id))
        return {"Usage": found and msgspec.to_builtins(found.usage), "Condition": (found and found.condition) or ""}

    def _target(self, key: VolumeKey) -> str:
        """An allocation that has the volume mounted, and keeps it; "" if there is none."""
        desired, record = self._reconciler.wanted.get(key), self._reconciler.records.get(key)
        for claim in desired.claims if desired is not None else ():
            target = record.targets.get(claim.allocation_id) if record is not None else None
            if target is not None and target.progress.phase == DONE and not claim.released:
                return claim.allocation_id
        return ""

    async def _measure(self, key: VolumeKey) -> None:
        measure, took = Measure(plugin_id=key.plugin_id, external_id=key.external_id), 0.0
        plugin = self._reconciler.plugins.get(key.plugin_id)
        if plugin is not None and plugin.fingerprint is not None and not plugin.why_not:
            if (rpcs := plugin.fingerprint.node_rpcs) & {"GET_VOLUME_STATS", "VOLUME_CONDITION"}:
                async with slot(self._slots[key.plugin_id], _SLOW_SECONDS):
                    began = time.monotonic()
                    measure = await self._ask(plugin, rpcs, key, measure)
                    took = time.monotonic() - began
            else:
                measure = replace(measure, condition="")  # an earlier version of the plugin may have said otherwise
        if key in self._rests:
            self._rests[key] = time.monotonic() + min(took * REST_FACTOR, LONGEST_REST)
            self._unsent[key] = measure
            self._to_send.set()

    async def _ask(self, plugin: Plugin, rpcs: frozenset[str], key: VolumeKey, measure: Measure) -> Measure:
        if not (item := self._target(key)):
            return measure
        desired, request = self._reconciler.wanted[key], requests.stats(key, self._reconciler.paths, item, rpcs)
        known = secrets_in({"secrets": [desired.secrets, desired.mount_flags, desired.publish_context]})
        try:
            answer = await plugin.driver.call("NodeGetVolumeStats", request, timeout_seconds=CALL_SECONDS, known=known)
        except CallFailed as error:
            if self._target(key) == item and key not in self._latest:
                log.warning("usage_not_given", plugin=key.plugin_id, volume=key.external_id, reason=str(error))
            return measure
        if self._target(key) != item:  # the driver may have found it unmounted
            return measure
        said = answer.get("volume_condition", {}) if "VOLUME_CONDITION" in rpcs else {}
        why = shortened(shown(said.get("message", ""), known), _LONGEST_MESSAGE) or "its plugin gives no reason"
        return replace(measure, usage=_stated(answer), condition=why if said.get("abnormal") else "")

    async def _send(self) -> None:
        while True:
            await self._to_send.wait()
            await asyncio.sleep(_GATHER_SECONDS)
            self._to_send.clear()
            unsent, self._unsent = self._unsent, {}
            mounts = self._mounts([key for key, measure in unsent.items() if measure.usage is None])
            try:
                for key, usage in (await _of_file_systems(mounts)).items():
                    unsent[key] = replace(unsent[key], usage=usage) if self._target(key) else unsent[key]
            except OSError as error:  # no process could be made, for example
                log.warning("usage_not_measured", reason=str(error))
            self._latest |= {key: measure for key, measure in unsent.items() if key in self._rests}
            measures = list(unsent.values())
            with contextlib.suppress(RegistryUnavailable):  # the next round has newer ones
                for start in range(0, len(measures), _IN_A_REPORT):
                    await self._report(measures[start : start + _IN_A_REPORT])

    def _mounts(self, keys: list[VolumeKey]) -> dict[VolumeKey, Mount]:
        """Of those volumes that have a file system here."""
        table, paths, records = self._table(), self._reconciler.paths, self._reconciler.records
        points = {key: paths.target(key, item) for key in keys if (item := self._target(key))}
        return {key: table.at(point)[-1] for key, point in points.items() if table.at(point) and not records[key].block}


def _stated(answer: Mapping[str, Any]) -> Usage | None:
    """The figures in a driver's answer."""
    units = {"BYTES": "bytes", "INODES": "inodes"}
    figures = {
        f"{name}_{units[row['unit']]}": max(0, row.get(name, 0))
        for row in answer.get("usage", ())
        if row.get("unit") in units
        for name in ("used", "available", "total")
    }
    return Usage(**figures) if any(figures.values()) else None


async def _of_file_systems(mounts: dict[VolumeKey, Mount]) -> dict[VolumeKey, Usage]:
    """One child asks them all. If it hangs, each file system gets its own. Raises OSError."""
    if not mounts:
        return {}
    devices = {mount.device for mount in mounts.values()}
    try:
        said = await ask_child(partial(_statvfs, list(mounts.values())), about=f"usage {' '.join(sorted(devices))}")
    except TookTooLong:
        parts = ({key: one for key, one in mounts.items() if one.device == device} for device in devices)
        found = await asyncio.gather(*map(_of_file_systems, parts)) if len(devices) > 1 else []
        return {key: usage for part in found for key, usage in part.items()}
    usages = msgspec.json.decode(said, type=list[Usage | None])
    return {key: usage for key, usage in zip(mounts, usages, strict=True) if usage is not None}


def _statvfs(mounts: list[Mount]) -> bytes:
    """Call it in a child."""
    return msgspec.json.encode([_usage(mount.point) for mount in mounts])


def _usage(point: str) -> Usage | None:
    try:
        found = os.statvfs(point)
    except OSError:  # it was unmounted meanwhile, or it is dead, which dead_mounts.py reports
        return None

    def count(number: int) -> int:
        return min(max(0, number), 2**63 - 1)  # FUSE and network file systems say anything

    return Usage(
        used_bytes=count((found.f_blocks - found.f_bfree) * found.f_frsize),
        available_bytes=count(found.f_bavail * found.f_frsize),
        total_bytes=count(found.f_blocks * found.f_frsize),
        used_inodes=count(found.f_files - found.f_ffree),
        available_inodes=count(found.f_favail),
        total_inodes=count(found.f_files),
    )
