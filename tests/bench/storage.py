"""The budgets of volstore's own plugins: a mount against the same calls by hand, and the node agent's memory.

Needs root. Each function in CASES measures one kind of storage, and gives its times to `mount_row`.

For a shared folder, the call by hand is a bind mount. For a volume group, the calls are `lvchange`, `mkfs.ext4` and
`mount`. The plugin formats a volume when it creates the volume; at a mount, it reads the group's metadata and checks
the file system instead.
"""

import asyncio
import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.bench import processes, storage_lvm
from tests.bench.mounts import Alone, RealHost, installed_fleet, join, registered
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.hosts.csi.world import until
from tests.machines import image, lvm
from tests.machines.cluster import Cluster
from tests.machines.lab import Lab
from volstore.hosts.plugins.dir.shared_folder import give_id

MOST_MIB = 64


def mount_row(case: str, ours: list[float], by_hand: list[float]) -> Row:
    """Of the seconds that mounts took. The budget is one and a half times the time by hand, plus 200 ms."""
    hand = statistics.median(by_hand) * 1000
    return Row(
        case, statistics.median(ours) * 1000, " ms", most=round(1.5 * hand + 200), note=f"{short(hand)} ms by hand"
    )


def memory_row(case: str, agent_pid: int, plugin_pid: int) -> Row:
    plugin = f"the plugin has {short(processes.peak_mib([plugin_pid]))} MiB"
    return Row(case, processes.peak_mib([agent_pid]), " MiB", most=MOST_MIB, note=plugin)


def seconds_of(*command: str | Path) -> float:
    began = time.perf_counter()
    subprocess.run(command, check=True)
    return time.perf_counter() - began


class SharedFolderHost(RealHost):
    """Runs the plugin as `setup node --shared-dir` does, but on a local folder."""

    def start_driver(self):
        socket, self.folder = self.driver_settings.socket, self.root / "shared"
        self.folder.mkdir()
        options = ["--socket", socket, "--shared", "--folder-id", give_id(self.folder)]
        command = [sys.executable, "-m", "volstore", "plugin", "dir", self.folder, *options]
        self.driver = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        until(Path(socket).exists, "the driver listens")


async def _mount_each(host: SharedFolderHost, count: int) -> tuple[list[float], list[float]]:
    with contextlib.closing(Alone(host)) as alone:
        disks = await registered(host, alone, count)
    ours, by_hand, point = [], [], host.user / "by-hand"
    point.mkdir()
    for name, disk in disks.items():
        by_hand.append(seconds_of("mount", "--bind", host.folder / disk, point))
        seconds_of("umount", point)
        began = time.perf_counter()
        await host.ask({"Do": "mount", "Volume": name, "Path": str(host.user / name), "Wait": 600})
        ours.append(time.perf_counter() - began)
    for name in disks:
        await host.ask({"Do": "unmount", "What": name, "Wait": 600})
    return ours, by_hand


def shared_folder(options: Options) -> Iterator[Row]:
    count = options.scaled(50)
    with tempfile.TemporaryDirectory() as folder, installed_fleet(Path(folder)) as fleet:
        host = SharedFolderHost(fleet, "n1")
        join(host)
        yield mount_row("shared folder: a mount", *asyncio.run(_mount_each(host.ready(), count)))
        yield memory_row(f"shared folder: the node agent's peak with {count} mounts", host.agent.pid, host.driver.pid)


def shared_volume_group(options: Options) -> Iterator[Row]:
    if image.lacking():
        return
    with Lab(image.build()) as lab:
        cluster = Cluster(lab)
        cluster.guest("a").sh(f"vgcreate san {lvm.DISK}0")
        times = storage_lvm.measure(cluster, cluster.node("a", "--lvm san --shared"), options.scaled(10))
    yield mount_row("shared volume group, in an emulated guest: a mount", *times)


CASES = [shared_folder, shared_volume_group]


def rows(options: Options) -> Iterator[Row]:
    for case in CASES:
        yield from case(options)
