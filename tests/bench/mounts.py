"""Many mounts at once, beside the driver's own time. Needs root.

One server, one node agent and one driver. First the driver alone stages and publishes every volume, and undoes that.
Then as many requests come to the node agent's socket at once. The driver is `volstore plugin dir`, or the program of
kubernetes-csi/csi-driver-host-path that `--hostpath` names. The driver alone gets eight calls at a time.

Reading the kernel's table of mounts costs more on a host with many mounts. So while hundreds of mounts are under way,
the node agent reads that table and reports to the servers less often.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.bench import processes
from tests.bench.installed import NODE_RULES, TOKEN, certificates, installed
from tests.bench.options import Options
from tests.bench.report import Row
from tests.hosts.csi.fleet import Fleet, Host
from tests.hosts.csi.world import PLUGIN, until
from volstore.common.private_files import replace_private
from volstore.hosts.csi.calls import Driver
from volstore.hosts.node.host.state_dir import load_identity

CAPABILITY = {"mount": {}, "access_mode": {"mode": 1}}
CALLS_AT_ONCE = 8
SIZE = 1 << 20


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
    """With those of its children that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return processes.processor_seconds([pid]) + sum(map(int, fields[13:15])) / os.sysconf("SC_CLK_TCK")


async def cost(host, jobs, at_once):
    slots = asyncio.Semaphore(at_once)

    async def in_slot(job):
        async with slots:
            await job

    before = [processor_seconds(process.pid) for process in (host.agent, host.driver)]
    began = time.perf_counter()
    await asyncio.gather(*map(in_slot, jobs))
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
            "CreateVolume", name=name, volume_capabilities=[CAPABILITY], capacity_range={"required_bytes": SIZE}
        )
        return made["volume"]["volume_id"]

    async def delete(self, disk):
        await self.call("DeleteVolume", volume_id=disk)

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


@contextlib.contextmanager
def installed_fleet(folder, servers=1):
    with (
        installed(folder, servers, "--min-heartbeat-ttl=10s", "--heartbeat-grace=5m") as members,
        contextlib.closing(Fleet(members)) as fleet,
    ):
        fleet.identity = {"token": TOKEN, "cacert": str(certificates().authority)}
        yield fleet


def join(host):
    """Start a host of `installed_fleet`, with the rights that `volstore setup node` gives."""
    name = f"node-{load_identity(host.root / 'state').id}"
    host.fleet.ask("PUT", f"/v1/acl/policy/{name}", {"Name": name, "Rules": NODE_RULES})
    replace_private(token_file := host.root / "token", TOKEN.encode())
    host.start_driver()
    host.start_agent(f"--token-file={token_file}", f"--ca-cert={certificates().authority}")


@contextlib.contextmanager
def real_host(hostpath=None, servers=1):
    if os.geteuid() != 0:
        sys.exit("mounting needs root")
    with tempfile.TemporaryDirectory() as folder, installed_fleet(Path(folder), servers) as fleet:
        host = RealHost(fleet, "n1", hostpath)
        join(host)
        yield host.ready()


def driver_name(hostpath):
    return "the hostpath driver" if hostpath else "`volstore plugin dir`"


async def registered(host, alone, volumes):
    """The disks of new volumes, by the volumes' names."""
    disks = {f"v{number}": await alone.create(f"v{number}") for number in range(volumes)}
    common = {"PluginID": PLUGIN, "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    bodies = [{"ID": name, "Name": name, "ExternalID": disk, **common} for name, disk in disks.items()]
    for start in range(0, volumes, 100):
        assert host.fleet.ask("PUT", "/v1/volumes", {"Volumes": bodies[start : start + 100]}) is not None
    return disks


async def many_mounts(host, volumes, *, alone_too):
    """The costs by name: "mount" and "unmount", and perhaps both with " alone"."""
    costs = {}
    with contextlib.closing(Alone(host)) as alone:
        disks = await registered(host, alone, volumes)
        if alone_too:
            costs["mount alone"] = await cost(host, map(alone.mount, disks.values()), CALLS_AT_ONCE)
            costs["unmount alone"] = await cost(host, map(alone.unmount, disks.values()), CALLS_AT_ONCE)
    patient = {"Wait": 600}
    mounts = [host.ask({"Do": "mount", "Volume": name, "Path": str(host.user / name), **patient}) for name in disks]
    costs["mount"] = await cost(host, mounts, volumes)
    unmounts = [host.ask({"Do": "unmount", "What": name, **patient}) for name in disks]
    costs["unmount"] = await cost(host, unmounts, volumes)
    return costs


def measure(volumes, hostpath=None, *, alone_too=False):
    with real_host(hostpath) as host:
        return asyncio.run(many_mounts(host, volumes, alone_too=alone_too))


async def one_more_hold(host, sizes):
    """For each size: the node agent's milliseconds for taking and ending a hold, among so many on ten volumes."""

    def ask(do, number):
        return host.ask({"Do": do, "Kind": "run", "ID": str(number), "Volume": f"v{number % 10}"})

    async def take_and_end(number):
        await ask("hold", number)
        await ask("end-hold", number)

    with contextlib.closing(Alone(host)) as alone:
        await registered(host, alone, 10)
    found, taken, times = [], 0, max(10, sizes[-1] // 2)
    for size in sizes:
        for number in range(taken, taken := max(size, 10)):
            await ask("hold", number)
        found.append((await cost(host, map(take_and_end, range(taken, taken + times)), 1)).agent / times * 1000)
    return found


def rows(options: Options) -> Iterator[Row]:
    few, some, many = map(options.scaled, (options.most_mounts // 10, 200, options.most_mounts))
    costs, driver = measure(some, options.hostpath, alone_too=True), driver_name(options.hostpath)
    for what in ("mount", "unmount"):
        ours, alone = costs[what], costs[f"{what} alone"]
        yield Row(f"{some} {what}s at once, against the driver alone", ours.wall, " s", alone.wall, note=driver)
        yield Row("the node agent's processor time for them, against the driver's", ours.agent, " s", ours.driver)
    # The hostpath driver writes the list of all its volumes at each call, so a thousand would take it minutes.
    small, large = (sum(spent.agent for spent in measure(volumes).values()) for volumes in (few, many))
    case = f"its processor time to mount and unmount {many:,}, against {few}"
    yield Row(case, large, " s", small, most=12, note=driver_name(None))
    with real_host() as host:
        small, large = asyncio.run(one_more_hold(host, (few, many)))
    yield Row(f"its processor time for a hold among {many:,}, against {few}", large, " ms", small)
