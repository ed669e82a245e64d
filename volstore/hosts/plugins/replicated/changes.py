"""The LVM commands for the pool and for copies, beyond those of the LVM plugin.

A copy is a thin volume for the data, and a plain volume for DRBD's metadata. The plain volume lies outside the pool, so
that DRBD can still record a failure when the pool is full. The thin volume is made last, so a copy that has both
volumes is whole, wherever a crash has come.
"""

import asyncio
import os
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, programs
from volstore.hosts.plugins.lvm.changes import Changes, lvcreate_options
from volstore.hosts.plugins.lvm.damage import LOST_TAG
from volstore.hosts.plugins.lvm.declaration import REPLICATED_TAG
from volstore.hosts.plugins.lvm.group import POOL, tag
from volstore.hosts.plugins.lvm.space import size_in_words
from volstore.hosts.plugins.replicated.naming import CopyNames
from volstore.protocol.lost_blocks import LOSS_MARK

VOLUME_KEY = "volume"
"""The tag with this key has the ID of a copy's volume."""
_MOST_CHUNKS = 2**27
"""A pool's metadata can describe about twice as many chunks, which leaves room to grow."""


def chunk_size(pool_size: int) -> int:
    """A trim frees only whole chunks, so they are as small as can be. LVM would choose 8 MiB for 10 TiB."""
    size = 64 * 2**10
    while size * _MOST_CHUNKS < pool_size:
        size *= 2
    return size


def write_loss(metadata: Path) -> None:
    """Raises OSError."""
    with metadata.open("r+b") as device:
        device.seek(-len(LOSS_MARK), os.SEEK_END)
        device.write(LOSS_MARK)
        device.flush()
        os.fsync(device.fileno())


class CopyChanges(Changes):
    def device(self, name: str) -> Path:
        return devices.device_of(self.group.name, name)

    async def make_pool(self, *, in_file: bool) -> None:
        """A full pool fails writes at once, because a write that waits would stall the other host too. A pool in a file
        frees discarded chunks only for itself, because the file must keep its blocks."""
        if REPLICATED_TAG not in self.group.tags:
            await self._lvm("vgchange", f"--addtag={REPLICATED_TAG}", self.group.name)
        chunks = f"--chunksize={chunk_size(self.group.free) // 2**10}k"
        await self.declare(f"--discards={'nopassdown' if in_file else 'passdown'}", chunks)
        await self.read_again()
        if not self.group.volumes[POOL].fails_when_full:  # `lvcreate --type=thin-pool` refuses this option.
            await self._lvm("lvchange", "--errorwhenfull=y", self.group.path(POOL))

    async def fill_file(self, size: int) -> None:
        """Give the pool its share of a file that has grown to `size`."""
        await self._lvm("pvresize", *self.group.disks)
        await self.read_again()
        extent, path = self.group.extent_size, self.group.path(POOL)
        if self.group.free - size // 10 < 4 * extent:
            return
        await self.activate(POOL)
        # Each chunk of 64 KiB needs 64 bytes of metadata.
        if (metadata := self._rounded(size // 1024)) > self.group.volumes[POOL].metadata_size:
            await self._lvm("lvextend", f"--poolmetadatasize={metadata}b", path)
            await self.read_again()
        await self._lvm("lvextend", f"--extents=+{max(1, (self.group.free - size // 10) // extent)}", path)

    async def activate(self, *names: str) -> None:
        if inactive := [self.group.path(name) for name in names if not devices.is_active(self.device(name))]:
            await self._lvm("lvchange", "--activate=y", "--ignoreactivationskip", *inactive)

    async def create_copy(self, volume_id: str, names: CopyNames, size: int) -> None:
        await self.remove_copy(names)
        size, meta = self._rounded(size), str(self.device(names.meta))
        self._check_free(meta_size := self._meta_size(size))
        active = ("--ignoreactivationskip", "--activate=y", self.group.name)
        plain = ("--type=linear", f"--size={meta_size}b", "--zero=y", "--wipesignatures=y")
        await self._lvm("lvcreate", *lvcreate_options(names.meta, []), *plain, *active)
        # drbdmeta clears only the bitmap that a disk of the metadata's own size would need. With "-" for the minor, it
        # neither takes the lock of a DRBD device nor asks whether that device is in use.
        await programs.run("blkdiscard", "--zeroout", meta, lock=self.lock)
        await programs.run("drbdmeta", "--force", "-", "v08", meta, "flex-external", "create-md", lock=self.lock)
        thin = ("--type=thin", f"--virtualsize={size}b", f"--thinpool={POOL}")
        await self._lvm("lvcreate", *lvcreate_options(names.data, [tag(VOLUME_KEY, volume_id)]), *thin, *active)

    async def grow_copy(self, names: CopyNames, size: int) -> None:
        """The metadata grows first, so that it always has room for the data's bitmap."""
        size = self._rounded(size)
        self._check_free(self._meta_size(size) - self.group.volumes[names.meta].size)
        for name, wanted in ((names.meta, self._meta_size(size)), (names.data, size)):
            if self.group.volumes[name].size < wanted:
                await self._lvm("lvextend", f"--size={wanted}b", self.group.path(name))

    async def pass_loss_on(self, names: CopyNames) -> None:
        """Move the record of lost blocks from the copy's tag into its mark. The node agent then takes the copy for one
        that went back in time, which only a whole resync or a person's choice makes current."""
        await asyncio.to_thread(write_loss, self.device(names.meta))
        await self._lvm("lvchange", f"--deltag={LOST_TAG}", self.group.path(names.data))

    async def remove_copy(self, names: CopyNames) -> None:
        """A device that DRBD has attached can't be deactivated, so a copy that is in use stays whole."""
        for name in names:
            await self._deactivate(name)
        if present := [name for name in names if name in self.group.volumes]:
            await self._remove(*present)

    def _rounded(self, size: int) -> int:
        return -(-size // self.group.extent_size) * self.group.extent_size

    def _meta_size(self, size: int) -> int:
        """DRBD needs a bit for each 4 KiB of data, and less than 1 MiB for all else."""
        return self._rounded(size // (8 * 4096) + 2**20)

    def _check_free(self, needed: int) -> None:
        if needed > self.group.free:
            raise Refusal(
                "RESOURCE_EXHAUSTED",
                f"DRBD's metadata needs {size_in_words(needed)} outside the thin pool, and volume group "
                f"{self.group.name} has {size_in_words(self.group.free)} free",
            )
