"""What a mount costs while large volumes are being measured. Needs root.

One server, one node agent and `volstore plugin dir`, on an ext4 file system that is made for the run. A small volume is
mounted and unmounted again and again: first alone, then from the moment at which ten large volumes are mounted until
the plugin has measured them all, and then alone again. The large volumes wait outside the plugin's folder until their
turn, so that the plugin can't measure them earlier.
"""

import asyncio
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from tests.bench.mounts import RealHost, installed_fleet, join
from tests.bench.options import Options
from tests.bench.report import Row
from tests.hosts.csi.small_storage import DirHost, file_system
from tests.hosts.csi.world import PLUGIN
from volstore.hosts.csi.calls import Driver
from volstore.hosts.csi.storage_report import CALL, from_wire

VOLUMES, FILES, IN_A_FOLDER = 10, 200_000, 1000
ALONE = 30
"""So many mounts are timed before the large volumes come, and as many after they have left."""
LONGEST_SECONDS = 900


class MeasuringHost(DirHost):
    process, ask = RealHost.process, RealHost.ask

    async def mounted(self, name):
        """Mount a volume, and return the seconds that this took."""
        began = time.perf_counter()
        await self.ask({"Do": "mount", "Volume": name, "Path": str(self.user / name), "Wait": 600})
        return time.perf_counter() - began

    async def unmounted(self, name):
        await self.ask({"Do": "unmount", "What": name, "Wait": 600})

    async def one_mount(self):
        seconds = await self.mounted("small")
        await self.unmounted("small")
        await asyncio.sleep(0.2)
        return seconds

    def register(self, name):
        volume = {"ID": name, "Name": name, "ExternalID": name, "PluginID": PLUGIN}
        volume |= {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
        assert self.fleet.ask("PUT", "/v1/volumes", {"Volumes": [volume]}) is not None

    async def is_measuring(self):
        """Whether the plugin still lacks the size of a volume. The servers would learn that up to 20 seconds later."""
        with closing(Driver(self.driver_settings.socket)) as driver:
            report = from_wire(await driver.call(CALL, {"with_contents": True}, timeout_seconds=60))
        return any(disk.used_bytes is None for disk in report.contents.disks)


def fill(directory, files):
    for number in range(files):
        folder = f"{directory}/{number // IN_A_FOLDER}"
        if number % IN_A_FOLDER == 0:
            Path(folder).mkdir(parents=True)
        os.mknod(f"{folder}/{number}")


async def mounts(host, folder, large):
    """The seconds of each mount alone and beside the measuring, and the seconds that the measuring took."""
    (folder / "small").mkdir()
    host.register("small")
    await host.one_mount()
    alone = [await host.one_mount() for _ in range(ALONE)]
    names, began, beside = [directory.name for directory in large], time.monotonic(), []
    for directory in large:
        directory.rename(folder / directory.name)
        host.register(directory.name)
    await asyncio.gather(*map(host.mounted, names))
    while not beside or await host.is_measuring():
        if time.monotonic() - began > LONGEST_SECONDS:
            raise RuntimeError("the large volumes never got their figures")
        beside.append(await host.one_mount())
    took = time.monotonic() - began
    for directory in large:
        await host.unmounted(directory.name)
        (folder / directory.name).rename(directory)
    return [*alone, *[await host.one_mount() for _ in range(ALONE)]], beside, took


def rows(options: Options) -> Iterator[Row]:
    if os.geteuid() != 0:
        sys.exit("mounting needs root")
    files = options.scaled(FILES)
    mkfs = ("mkfs.ext4", "-N", str(VOLUMES * files * 11 // 10 + 1000))
    with (
        tempfile.TemporaryDirectory() as temporary,
        file_system(Path(temporary, "disk"), 4 << 30, *mkfs) as disk,
        installed_fleet(Path(temporary)) as fleet,
    ):
        large = [disk / f"large{number}" for number in range(VOLUMES)]
        for directory in large:
            fill(directory, files)
        subprocess.run(["sync", "--file-system", disk], check=True)
        host = MeasuringHost(fleet, "n1", disk / "volumes")
        join(host)
        alone, beside, took = asyncio.run(mounts(host.ready(), disk / "volumes", large))
    yield Row(
        f"a mount while {VOLUMES} volumes of {files:,} files are measured",
        statistics.median(beside) * 1000,
        " ms",
        statistics.median(alone) * 1000,
        most=2,
        note=f"median of {len(beside)} in {took:.0f} s; slowest {max(beside):.2f} s, against {max(alone):.2f} s",
    )
