"""Many mounts at once, beside the driver's own time: `python -m tests.bench.mounts --volumes 200`, as root.

One server, one node agent and one driver. First the driver alone stages and publishes every volume, and undoes that.
Then as many requests come to the node agent's socket at once. The driver is `volstore plugin dir`, or the program of
kubernetes-csi/csi-driver-host-path that `--hostpath` names.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from tests.csi.fleet import Host, fleet_of
from tests.csi.world import PLUGIN, until
from volstore.csi.calls import Driver

CAPABILITY = {"mount": {}, "access_mode": {"mode": 1}}
CALLS_AT_ONCE = 8


class Cost(NamedTuple):
    """Seconds on the clock, and of processor time, with that of children."""

    wall: float
    agent: float
    driver: float


class RealHost(Host):
    """A host whose driver and node agent are programs of their own, as in production."""

    def __init__(self, fleet, name, hostpath=None):
        super().__init__(fleet, name)
        self._hostpath = hostpath
        fleet.hosts.append(self)

    def process(self, program, argument, output=2):
        return subprocess.Popen([sys.executable, "-m", program.module, argument], stdout=output, stderr=output)

    def start_driver(self):
        socket, disks = self.driver_settings.socket, self.root / "disks"
        disks.mkdir()
        if self._hostpath:
            command = [self._hostpath, "--endpoint", f"unix://{socket}", "--nodeid", self.name, "--statedir", disks]
        else:
            command = [sys.executable, "-m", "volstore", "plugin", "dir", disks, "--socket", socket]
        self.driver = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until(Path(socket).exists, "the driver listens")

    async def ask(self, request):
        """One request to the node agent, to its end."""
        reader, writer = await asyncio.open_unix_connection(self.socket)
        with contextlib.closing(writer):
            writer.write(json.dumps(request).encode() + b"\n")
            while "Done" not in (line := json.loads(await reader.readline())):
                if "Failed" in line:
                    raise RuntimeError(line["Failed"])


def processor_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


async def cost(host, jobs, at_once):
    slots = asyncio.Semaphore(at_once)

    async def one(job):
        async with slots:
            await job

    before = [processor_seconds(process.pid) for process in (host.agent, host.driver)]
    began = time.perf_counter()
    await asyncio.gather(*map(one, jobs))
    wall = time.perf_counter() - began
    await asyncio.sleep(1.5)  # a child's time counts once it has ended
    agent, driver = (processor_seconds(process.pid) for process in (host.agent, host.driver))
    return Cost(wall, agent - before[0], driver - before[1])


class Alone:
    """The driver, called directly."""

    def __init__(self, host):
        self._driver = Driver(host.driver_settings.socket)
        self._root = host.root / "alone"

    async def call(self, name, /, **request):
        return await self._driver.call(name, request, timeout_seconds=600)

    async def create(self, name):
        made = await self.call(
            "CreateVolume", name=name, volume_capabilities=[CAPABILITY], capacity_range={"required_bytes": 1 << 20}
        )
        return made["volume"]["volume_id"]

    async def mount(self, disk):
        staging = self._root / disk / "staging"
        staging.mkdir(parents=True)
        where = {"volume_id": disk, "staging_target_path": str(staging), "volume_capability": CAPABILITY}
        await self.call("NodeStageVolume", **where)
        await self.call("NodePublishVolume", **where, target_path=str(self._root / disk / "target"))

    async def unmount(self, disk):
        await self.call("NodeUnpublishVolume", volume_id=disk, target_path=str(self._root / disk / "target"))
        await self.call("NodeUnstageVolume", volume_id=disk, staging_target_path=str(self._root / disk / "staging"))

    def close(self):
        self._driver.close()


async def many_mounts(host, volumes):
    """The costs by name: "mount" and "unmount", and both with " alone"."""
    with contextlib.closing(Alone(host)) as alone:
        disks = {f"v{number}": await alone.create(f"v{number}") for number in range(volumes)}
        costs = {
            "mount alone": await cost(host, map(alone.mount, disks.values()), CALLS_AT_ONCE),
            "unmount alone": await cost(host, map(alone.unmount, disks.values()), CALLS_AT_ONCE),
        }
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    for name, disk in disks.items():
        body = {"ID": name, "Name": name, "ExternalID": disk, "PluginID": PLUGIN, **modes}
        assert host.fleet.ask("PUT", f"/v1/volume/csi/{name}", {"Volumes": [body]}) is not None
    mounts = [host.ask({"Do": "mount", "Volume": name, "Path": str(host.user / name)}) for name in disks]
    costs["mount"] = await cost(host, mounts, volumes)
    costs["unmount"] = await cost(host, [host.ask({"Do": "unmount", "What": name}) for name in disks], volumes)
    return costs


def measure(volumes, hostpath=None):
    with tempfile.TemporaryDirectory() as folder, fleet_of(Path(folder), flags=("--heartbeat-grace", "5m")) as fleet:
        host = RealHost(fleet, "n1", hostpath)
        host.start()
        host.ready()
        return asyncio.run(many_mounts(host, volumes))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--volumes", type=int, nargs="+", default=[200])
    parser.add_argument("--hostpath", metavar="PROGRAM")
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("mounting needs root")
    for volumes in arguments.volumes:
        costs = measure(volumes, arguments.hostpath)
        for what in ("mount", "unmount"):
            ours, alone = costs[what], costs[f"{what} alone"]
            print(
                f"{volumes} {what}s: {ours.wall:.1f} s, the driver alone {alone.wall:.1f} s; processor time of the "
                f"node agent {ours.agent:.1f} s, of the driver {ours.driver:.1f} s"
            )


if __name__ == "__main__":
    main()
