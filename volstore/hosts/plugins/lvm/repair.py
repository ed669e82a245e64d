"""`volstore plugin repair-pool`: repairs the thin pool of --lvm or --replicated, and finds out whether blocks are lost.

A repair drops the mappings that it can't read, or goes back to older ones (salvage.py). So the pool gets a
tag first, with which no plugin starts it (damage.py). That tag goes only after the repair has been checked, and after
every volume that may have lost blocks has a tag of its own. The command may be killed at any moment, and repeated.
"""

import asyncio
import os
import re
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import damage, declaration, devices, programs, salvage
from volstore.hosts.plugins.lvm import group as groups
from volstore.hosts.plugins.lvm.damage import LOST_TAG, REPAIR_KEY
from volstore.hosts.plugins.lvm.group import COPY, POOL, SNAPSHOT, VOLUME, Group, kind_of, tag, value_in
from volstore.hosts.plugins.lvm.paths import plugin_id_of
from volstore.hosts.plugins.lvm.setup import existing_group
from volstore.linux.filesystem.lock_files import locked
from volstore.linux.syscalls import memory_file

DETACH_SECONDS = 90.0
"""DRBD keeps an idle copy of a stopped pool open until the node agent's next check of the disks, which comes each
minute."""
_OLD_METADATA = re.compile(rf"{POOL}_meta(\d+)")
_METADATA = f"{POOL}_tmeta"
_SECTOR = 512


async def repair(group_name: str, run: Path) -> str:
    """Return what the owner must know. `run` is the directory of the node agent's socket. Raises Refusal, Failed and
    OSError."""
    async with _locked_pool(group_name, run) as pool:
        return await pool.repair()


async def accept_loss(group_name: str, names: Sequence[str], run: Path) -> str:
    """As `repair`."""
    async with _locked_pool(group_name, run) as pool:
        return await pool.accept_loss(names)


@asynccontextmanager
async def _locked_pool(group_name: str, run: Path) -> AsyncIterator[_Pool]:
    """The plugin goes on running, but neither starts nor changes the pool without the group's lock."""
    group = await existing_group(group_name, shared=False)
    if POOL not in group.volumes:
        raise Refusal("NOT_FOUND", f"volume group {group_name} has no thin pool of volstore")
    is_replicated = declaration.REPLICATED_TAG in group.tags
    declaration.check(group, shared=False, replicated=is_replicated)
    locks = run / "locks" / ("replicated" if is_replicated else plugin_id_of(group_name))
    async with locked(locks / "group") as lock:
        group = await groups.read(group_name)
        group.check_whole()
        yield _Pool(group, locks, lock)


class _Pool:
    def __init__(self, group: Group, locks: Path, lock: int) -> None:
        self._group, self._locks, self._lock = group, locks, lock
        self._path = group.path(POOL)

    async def _lvm(self, command: str, *arguments: str) -> None:
        await programs.lvm(command, *arguments, lock=self._lock)

    async def _read(self) -> None:
        self._group = await groups.read(self._group.name)

    def _device(self, name: str) -> Path:
        return devices.device_of(self._group.name, name)

    async def repair(self) -> str:
        programs.find("thin_dump")
        programs.find("thin_restore")
        await self._check_unused()
        old = value_in(self._group.volumes[POOL].tags, REPAIR_KEY)
        if old in self._group.volumes:  # An interrupted command has repaired the pool, and hasn't checked that.
            await self._stop()
        else:
            old = await self._convert()
        is_whole = await self._has_kept_all(old)
        if not is_whole and (doubted := await self._doubted(old)):
            await self._lvm("lvchange", f"--addtag={LOST_TAG}", *map(self._group.path, doubted))
        await self._record("")
        # Debian 12's repair keeps the kernel's flag needs_check, so this start must clear the flag.
        starting = ("--activate=y", "--ignoreactivationskip", self._path)
        await programs.lvm("lvchange", *starting, lock=self._lock, checking="--clear-needs-check-flag")
        if not is_whole:
            return self._about_loss(old)
        await self._lvm("lvremove", "--yes", self._group.path(old))
        return f"The thin pool {self._path} is repaired, and this repair has lost nothing."

    async def _check_unused(self) -> None:
        patience = time.monotonic() + DETACH_SECONDS
        while used := [name for name in self._group.volumes if kind_of(name) and self._is_used(name)]:
            if not self._group.own(COPY):
                cure = "stop what uses the pool's volumes, unmount them, and repeat this command"
            elif devices.of_pool(self._group.name, "-tpool"):
                cure = "the plugin stops a damaged pool by itself, so repair this pool only if health asks for that"
            elif time.monotonic() > patience:
                cure = "reboot this host, and repeat this command"
            else:
                await asyncio.sleep(1)
                await self._read()
                continue
            raise Refusal("FAILED_PRECONDITION", f"{used[0]} is in use: {cure}")

    def _is_used(self, name: str) -> bool:
        return self._group.volumes[name].is_open or bool(devices.mounts_of(self._device(name)))

    async def _record(self, old: str) -> None:
        """Give the pool the tag of a repair in place of any earlier one. With "", only remove the tag."""
        ours = {text for text in self._group.volumes[POOL].tags if text.startswith(tag(REPAIR_KEY, ""))}
        wanted = {tag(REPAIR_KEY, old)} if old else set()
        options = [*(f"--addtag={text}" for text in wanted - ours), *(f"--deltag={text}" for text in ours - wanted)]
        if options:
            await self._lvm("lvchange", *options, self._path)
        await self._read()

    async def _stop(self) -> None:
        for path in [path for path in self._locks.iterdir() if kind_of(path.name)]:
            async with locked(path):  # A mount that began before the pool had its tag could start the pool again.
                pass
        for name in filter(kind_of, devices.active_names(self._group.name)):
            await devices.deactivate(self._device(name), self._lock)
        for device in devices.of_pool(self._group.name, *devices.POOL_ENDINGS):
            await devices.deactivate(device, self._lock)

    async def _convert(self) -> str:
        """Have LVM repair the pool. Return the logical volume with the old metadata, which gets the next number."""
        numbers = [int(found[1]) for name in self._group.volumes if (found := _OLD_METADATA.match(name))]
        await self._record(old := f"{POOL}_meta{max(numbers, default=-1) + 1}")
        try:
            await self._stop()
        except Refusal:  # A volume has got a user just now.
            await self._record("")
            raise
        readable = None
        try:
            thin_ids, geometry = await self._thin_ids(), await self._geometry()
            async with self._activated(_METADATA) as device:
                if await self._is_readable(device):
                    readable, salvaged = list(thin_ids), ""
                else:
                    readable = []
                    salvaged = await salvage.gather(device, self._lock, geometry)
                    if thin_ids and not any(salvage.runs_in(salvaged)):  # An empty pool would overwrite the data.
                        raise Refusal("DATA_LOSS", "no block of any volume was found")
                    counts = salvage.block_counts(salvaged)
                    readable = [name for name, thin_id in thin_ids.items() if thin_id in counts]
            await self._replace_metadata(salvaged)
        except Refusal as refusal:
            await self._read()
            if old in self._group.volumes:
                raise
            await self._record("")
            raise Refusal(refusal.code, self._about_failure(refusal.text, readable)) from None
        await self._read()
        return old

    async def _report(self, columns: str, *selection: str) -> list[list[str]]:
        options = ("--noheadings", "--units=b", "--nosuffix", f"--options={columns}")
        return list(map(str.split, (await programs.lvm("lvs", *options, *selection, lock=self._lock)).splitlines()))

    async def _thin_ids(self) -> dict[str, int]:
        """The numbers by which the pool's metadata knows the logical volumes."""
        rows = await self._report("lv_name,thin_id", f"--select=pool_lv={POOL}", self._group.name)
        return {name: int(thin_id) for name, thin_id in rows}

    async def _geometry(self) -> list[str]:
        """What the thin tools must be told if the superblock is lost. LVM knows it, and doesn't pass it on."""
        ((transaction, chunk),) = await self._report("transaction_id,chunk_size", self._path)
        return [
            f"--transaction-id={transaction}",
            f"--data-block-size={int(chunk) // _SECTOR}",
            f"--nr-data-blocks={self._group.volumes[POOL].size // int(chunk)}",
        ]

    async def _replace_metadata(self, salvaged: str) -> None:
        """LVM fills a spare volume by calling `PROGRAM OPTIONS -i OLD -o SPARE`, and swaps the two only if that has
        succeeded. The program is thin_repair, unless there is a `salvaged` dump to restore."""
        with os.fdopen(memory_file(), "w") as file:
            file.write(salvaged)
            file.flush()
            script = f"exec {programs.find('thin_restore')} -i /proc/{os.getpid()}/fd/{file.fileno()} -o $4"
            restoring = [
                'global/thin_repair_executable="/bin/sh"',
                f'global/thin_repair_options=["-c","{script}","sh"]',
            ]
            more = restoring if salvaged else []
            await programs.lvm("lvconvert", "--yes", "--repair", self._path, lock=self._lock, more=more)

    async def _is_readable(self, device: str) -> bool:
        return await salvage.dump(device, self._lock, "--output", "/dev/null") is not None

    async def _has_kept_all(self, old: str) -> bool:
        """Whether all of the old metadata can be read, and each thin volume has as many blocks in the new as it had."""
        async with self._activated(_METADATA) as new, self._activated(old) as before:
            return await self._is_readable(before) and await self._block_counts(before) == await self._block_counts(new)

    async def _block_counts(self, device: str) -> dict[int, int]:
        return salvage.block_counts(await programs.run("thin_dump", "--skip-mappings", device, lock=self._lock))

    async def _doubted(self, old: str) -> list[str]:
        """A logical volume is spared only if the old metadata has it whole, and the new has the same mappings."""
        doubted, thin_ids = [], await self._thin_ids()
        async with self._activated(_METADATA) as new, self._activated(old) as before:
            for name in self._group.own(VOLUME) | self._group.own(SNAPSHOT) | self._group.own(COPY):
                had = await salvage.whole_volume(before, self._lock, thin_ids[name])
                if had is None or had != await salvage.whole_volume(new, self._lock, thin_ids[name]):
                    doubted.append(name)
        return doubted

    @asynccontextmanager
    async def _activated(self, name: str) -> AsyncIterator[str]:
        """LVM asks before it activates a part of a pool, and makes that part read-only."""
        await self._lvm("lvchange", "--yes", "--activate=y", "--ignoreactivationskip", self._group.path(name))
        try:
            yield str(self._device(name))
        finally:
            await devices.deactivate(self._device(name), self._lock)

    def _about_loss(self, old: str) -> str:
        if self._group.own(COPY):
            effect = (
                "Each copy that may have lost blocks is now refilled from the volume's other copy. If that other copy "
                "lacks writes, the volume stays stopped, and `volstore operator health` lets you choose."
            )
        else:
            effect = (why := damage.why_lost(self._group)) and f"{why[0].upper()}{why[1:]}."
        kept = f"The old metadata is kept. To free its room, run `lvremove --yes {self._group.path(old)}`."
        return "\n".join(
            filter(None, (f"The thin pool {self._path} is repaired, but blocks may be lost.", effect, kept))
        )

    def _about_failure(self, reason: str, readable: Sequence[str] | None) -> str:
        """`readable` names the volumes of which the metadata still has blocks, and is None if that is unknown."""
        name, unchanged = self._group.name, f"the thin pool wasn't repaired, and is unchanged ({reason})"
        if readable is None:
            return f"{unchanged}. Mend that, and repeat this command"
        if readable:
            left = (
                f"These volumes can still be read, wholly or in part: {', '.join(readable)}. To save them, mend that "
                "cause, and repeat this command. Only if you need none of them"
            )
        else:
            left = (
                "This host's thin-provisioning-tools can read none of its volumes. Another version may find more, so "
                "keep a copy of the disk if you have no backup. If the metadata is beyond repair"
            )
        if declaration.REPLICATED_TAG in self._group.tags:
            new_pool = ". `volstore operator health` then says how to make a new pool, and new copies in it"
        else:
            new_pool = (
                f", and `systemctl restart volstore-lvm@{name}`, which makes a new pool. Then restore its volumes"
            )
        removing = f"lvremove --yes -ff {self._path} && vgchange --deltag {declaration.own_tag(shared=False)} {name}"
        return f"{unchanged}. {left}, give up all data in the pool: run `{removing}`{new_pool}"

    async def accept_loss(self, names: Sequence[str]) -> str:
        damage.check_not_in_repair(self._group)
        for name in names:
            if name not in self._group.own(VOLUME) | self._group.own(SNAPSHOT):
                text = (
                    f"volume group {self._group.name} has no volume or snapshot {name}: give a name that health prints"
                )
                raise Refusal("NOT_FOUND", f"{text}. For a replicated volume, use `volstore volume copy use`")
        lines, gone = [], []
        for name in dict.fromkeys(names):
            if not damage.has_lost_blocks(self._group.volumes[name]):
                lines.append(f"{name} can be used already.")
            elif why := await self._why_unreadable(name):
                gone.append(f"{name} doesn't start, so the pool may have nothing left of it ({why})")
            else:
                await self._lvm("lvchange", f"--deltag={LOST_TAG}", self._group.path(name))
                lines.append(f"{name} can be used again. Check its data, because parts of it may be zeros or old.")
        if gone:
            cure = "Restore a backup or delete it, and then empty the bin"
            raise Refusal("DATA_LOSS", " ".join((f"{'; '.join(gone)}. {cure}.", *lines)))
        return "\n".join(lines)

    async def _why_unreadable(self, name: str) -> str:
        try:
            async with self._activated(name):
                return ""
        except programs.ProgramFailed as failure:
            return failure.text
