"""Creating volumes through three servers and a node agent, beside the driver's own time. Needs root.

Besides the driver's call, each create makes two changes in the registry.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Iterator
from statistics import median

import aiohttp

from tests.bench.installed import client_session
from tests.bench.mounts import SIZE, Alone, RealHost, driver_name, real_host
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.hosts.csi.world import PLUGIN
from tests.process.agents import leader

AT_ONCE = 100
MS_EACH = 5
"""Many creates at once may take so long for each, or twice the driver's own time if that is more."""


async def _seconds(*jobs: Awaitable[object]) -> float:
    began = time.perf_counter()
    await asyncio.gather(*jobs)
    return time.perf_counter() - began


class Creates:
    """Each volume is created once through volstore and once by the driver alone. Both are removed after their round,
    as a driver may get slower with each disk that it has."""

    def __init__(self, host: RealHost, alone: Alone, session: aiohttp.ClientSession, url: str) -> None:
        self._host, self._alone, self._session, self._url = host, alone, session, url

    async def one_ms(self, name: str) -> tuple[float, float]:
        """Create and mount: through volstore, and by the driver alone."""
        began = time.perf_counter()
        await self._alone.mount(disk := await self._alone.create(f"{name}-alone"))
        alone = time.perf_counter() - began
        await self._alone.unmount(disk)
        await self._alone.delete(disk)
        mount = {"Do": "mount", "Volume": name, "Path": str(self._host.user / name)}
        ours = await _seconds(self._create(name)) + await _seconds(self._host.ask(mount))
        await self._host.ask({"Do": "unmount", "What": name})
        await self._delete(name)
        return ours * 1000, alone * 1000

    async def many_ms(self, names: list[str]) -> tuple[float, float]:
        began = time.perf_counter()
        disks = await asyncio.gather(*(self._alone.create(f"{name}-alone") for name in names))
        alone = time.perf_counter() - began
        await asyncio.gather(*map(self._alone.delete, disks))
        ours = await _seconds(*map(self._create, names))
        await asyncio.gather(*map(self._delete, names))
        return ours * 1000, alone * 1000

    async def _create(self, name: str) -> None:
        modes = [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]
        volume = {"ID": name, "Name": name, "PluginID": PLUGIN, "RequestedCapacityMin": SIZE}
        await self._ask("PUT", f"{name}/create", {"Volumes": [{**volume, "RequestedCapabilities": modes}]})

    async def _delete(self, name: str) -> None:
        await self._ask("DELETE", f"{name}/delete")
        await self._ask("DELETE", f"{name}/bin")

    async def _ask(self, method: str, path: str, body: object = None) -> None:
        """The servers hear of an unmount's end just after its client does. Like the command line, this waits."""
        for _ in range(200):
            async with self._session.request(method, f"{self._url}/v1/volume/csi/{path}", json=body) as response:
                text = await response.text()
            if "is unmounting it" not in text:
                break
            await asyncio.sleep(0.05)
        assert response.status == 200, text


async def _measure(host: RealHost, options: Options) -> list[Row]:
    at_once = options.scaled(AT_ONCE)
    with contextlib.closing(Alone(host)) as alone:
        async with client_session() as session:
            creates = Creates(host, alone, session, (await leader(session, host.fleet.servers)).url)
            single = [await creates.one_ms(f"one{number}") for number in range(3 * options.rounds)]
            many = [await creates.many_ms([f"r{turn}-{n}" for n in range(at_once)]) for turn in range(options.rounds)]
    ours, own = map(median, zip(*single, strict=True))
    note = f"{short(ours)} ms in all, {short(own)} ms alone"
    all_ours, all_own = map(median, zip(*many, strict=True))
    most = round(max(2, MS_EACH * at_once / all_own), 2)
    return [
        Row("create and mount, beyond the driver's own time", ours - own, " ms", note=note),
        Row(f"{at_once} creates at once", all_ours, " ms", all_own, most=most, note=driver_name(options.hostpath)),
    ]


def rows(options: Options) -> Iterator[Row]:
    with real_host(options.hostpath, servers=3) as host:
        yield from asyncio.run(_measure(host, options))
