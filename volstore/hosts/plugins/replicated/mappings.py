"""The pool as the kernel's device mapper has it. All of this works while LVM can't read the volume group."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from volstore.hosts.csi import threads
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, programs
from volstore.hosts.plugins.lvm.group import COPY, kind_of
from volstore.linux.devices import block_devices

READ_SECONDS = 30.0
"""A disk that takes longer for one block counts as failed."""


class Status(NamedTuple):
    """`line` is what `dmsetup status` prints for the thin pool. It changes with the pool's size and use."""

    line: str
    is_broken: bool = False
    data_is_full: bool = False
    metadata_is_full: bool = False


def parse_status(line: str) -> Status:
    match line.split():
        case [_, _, "thin-pool", _, metadata, data, _, mode, *flags]:
            # A pool also turns read-only when its metadata is full, and starting it again wouldn't cure that.
            is_broken = "needs_check" in flags or (mode == "ro" and not _is_used_up(metadata))
            return Status(line, is_broken, _is_used_up(data), _is_used_up(metadata))
        case _:
            return Status(line, is_broken=True)


def _is_used_up(blocks: str) -> bool:
    used, _, total = blocks.partition("/")
    return used == total


async def status_of(group_name: str) -> Status | None:
    """Return None if the pool isn't active. LVM adds the device "-tpool" only with the pool's first volume."""
    # A disk that has returned may be a new device, while the pool still leads to the old one.
    if not await are_readable(devices.of_pool(group_name, "_tmeta", "_tdata")):
        return Status("", is_broken=True)
    if not (found := devices.of_pool(group_name, "-tpool", "")):
        return None
    # Without --noflush the pool commits, and only then does a full pool notice that blocks were freed.
    return parse_status(await programs.run("dmsetup", "status", found[0].name))


async def are_readable(paths: Iterable[Path | str]) -> bool:
    """Whether a block of each device can be read, past the page cache. Raises Refusal if a device hangs."""
    wanted, limit = tuple(map(str, paths)), asyncio.timeout(READ_SECONDS)
    try:
        async with limit:
            await threads.shared(block_devices.read_from_each, wanted)
    except OSError:
        if limit.expired():
            raise Refusal("FAILED_PRECONDITION", f"a read from {' or '.join(wanted)} hangs") from None
        return False
    return True


async def take_down(group_name: str, lock: int, *, force: bool) -> None:
    """Remove the devices of the pool and of its volumes, as far as nothing has them open.

    With `force`, the pool goes in any case, because the kernel never lets a failed pool work again. A volume that is
    open then gives only errors, until DRBD detaches it. It mustn't simply go on, as its last writes may have been lost.
    """
    for name in filter(kind_of, devices.active_names(group_name)):
        device = devices.device_of(group_name, name)
        try:
            await programs.run("dmsetup", "remove", device.name, lock=lock)
        except Refusal:
            if not force:
                return
            await programs.run("dmsetup", "wipe_table", "--noflush", "--nolockfs", device.name, lock=lock)
    with suppress(*([] if force else [Refusal])):  # The next look at the pool tries again.
        for device in devices.of_pool(group_name, *devices.POOL_ENDINGS):
            await devices.deactivate(device, lock)


def _takes_discards(device: Path) -> bool:
    return int(Path("/sys/dev/block", devices.number_of(device), "queue/discard_max_bytes").read_text()) > 0


def without_discards(group_name: str) -> list[Path]:
    """The active copies whose discards release 0.4.0 has turned off, which happened with Linux 6.1."""
    copies = (devices.device_of(group_name, name) for name in devices.active_names(group_name) if kind_of(name) == COPY)
    return [device for device in copies if not _takes_discards(device)]


async def reset_limits(device: Path, lock: int) -> None:
    """Only a new table resets a device's limits. The same table will do, and the device may be in use."""
    table = await programs.run("dmsetup", "table", device.name)
    await programs.run("dmsetup", "load", f"--table={table.strip()}", device.name, lock=lock)
    await programs.run("dmsetup", "resume", "--nolockfs", device.name, lock=lock)
