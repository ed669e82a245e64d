"""Notices that a disk has stopped ending writes or flushes, for volstore-reset.service.

A cache below the kernel can answer reads while the storage behind that cache hangs, so reads prove nothing about
writes. The kernel's counters show writes that wait. They don't show a flush that waits, so the program sends a flush of
its own, which changes no data. Neither way is disturbed by a file system that is full or frozen.

A device is given as its folder in /sys. Reading those folders never waits for a disk.
"""

import os
import re
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path

from volstore.protocol.replicas import PORTS

BLOCK = Path("/sys/class/block")
LEAST_TICKS = 60
"""A tick lasts a second or longer. Ticks are counted in place of time, because the clock of a paused guest may leap."""
FLUSH_TICKS = 5
_SECTORS = (6, 13)
"""The places of written and of discarded sectors in a disk's `stat`. Before Linux 4.18 that file has no discards."""
_GROUP_IN_UUID = len("LVM-") + 32
_REPLACEABLE = re.compile(r"(\d+): cs:(?:Connected|Verify[ST]) ro:Primary/\w+ ds:UpToDate/UpToDate")


def _text(file: Path) -> str:
    """Return "" if the kernel doesn't offer this file, or if the device has just gone."""
    try:
        return file.read_text().strip()
    except OSError:
        return ""


def _below(device: Path) -> list[Path]:
    try:
        return [lower.resolve() for lower in (device / "slaves").iterdir()]
    except OSError:
        return []


def disks_under(device: Path) -> set[Path]:
    """Return the whole disks below partitions, LVM, RAID and encryption."""
    if (device / "partition").exists():
        return disks_under(device.parent)
    return {disk for lower in _below(device) for disk in disks_under(lower)} or {device}


def spare_devices(drbd_status: str, block: Path = BLOCK) -> set[Path]:
    """Return the physical volumes of the pool while this host holds a volume that the other copy could serve.

    The host's programs outlive a spare disk, so only then does a reset help. After that reset the host's copy isn't
    current until the disk works again, so a disk that stays broken causes no further reset. A pool file is left out,
    because it lies on a disk that is watched already, and because it waits while its file system is frozen.
    """
    held = next((minor for minor in _REPLACEABLE.findall(drbd_status) if int(minor) in PORTS), None)
    copies = _below(block / f"drbd{held}") if held else []
    found = {device for copy in copies for device in _outside(copy, _group_of(copy))}
    return {device for device in found if not device.name.startswith("loop")}


def _group_of(device: Path) -> str:
    return _text(device / "dm/uuid")[:_GROUP_IN_UUID]


def _outside(device: Path, group: str) -> set[Path]:
    if not group or _group_of(device) != group:
        return {device}
    return {found for lower in _below(device) for found in _outside(lower, group)}


def patience(devices: Iterable[Path]) -> int:
    """Return for how many ticks these devices may stall. A hypervisor's tools raise a disk's time-out so that the guest
    outlasts a stall of the storage, and a reset mustn't defeat that."""
    seconds = [LEAST_TICKS]
    for disk in {disk for device in devices for disk in disks_under(device)}:
        seconds += int(_text(disk / "device/timeout") or 0), int(_text(disk / "queue/io_timeout") or 0) // 1000
    return max(seconds)


def flush(path: Path) -> None:
    """Make the disk of this file or device write its cache out. Errors are left to the probe's reads, ext4 and DRBD."""
    with suppress(OSError):
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fdatasync(descriptor)
        finally:
            os.close(descriptor)


class Stalls:
    """Counts the ticks for which writes and flushes have waited. `start_flush` begins a `flush` in a thread."""

    def __init__(self, start_flush: Callable[[Path], Future[None]]) -> None:
        self._start_flush = start_flush
        self._writes: dict[Path, tuple[int, int]] = {}
        self._flushes: dict[Path, tuple[Future[None], int]] = {}

    def tick(self, devices: dict[Path, Path | None]) -> tuple[int, str]:
        """Return the ticks of the longest stall, and what has stalled. `devices` has the path to flush, if any."""
        disks = {disk for device in devices for disk in disks_under(device)}
        self._writes = {disk: self._writes_of(disk) for disk in disks}
        self._flushes = {device: self._flush_of(device, path) for device, path in devices.items() if path}
        stalls = [(ticks, f"disk {disk.name} had stopped ending writes") for disk, (_, ticks) in self._writes.items()]
        for device, (flushing, ticks) in self._flushes.items():
            stalls.append((0 if flushing.done() else ticks, f"disk {device.name} had stopped ending flushes"))
        return max(stalls, default=(0, ""))

    def _writes_of(self, disk: Path) -> tuple[int, int]:
        """Progress is counted in sectors, because the kernel also counts each flush as a write.

        With `iostats` off the sectors stand still, while older kernels go on showing the writes that wait.
        """
        counts, waiting = _text(disk / "stat").split(), _text(disk / "inflight").split()
        if not counts or not waiting or _text(disk / "queue/iostats") == "0":
            return 0, 0
        sectors = sum(int(count) for place, count in enumerate(counts) if place in _SECTORS)
        before, ticks = self._writes.get(disk, (-1, 0))
        return sectors, ticks + 1 if sectors == before and int(waiting[1]) > 0 else 0

    def _flush_of(self, device: Path, path: Path) -> tuple[Future[None], int]:
        flushing, ticks = self._flushes.get(device, (None, 0))
        if flushing is None or (flushing.done() and ticks + 1 >= FLUSH_TICKS):
            return self._start_flush(path), 0
        return flushing, ticks + 1
