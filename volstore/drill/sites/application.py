"""The load of the drills of sites: an application with volstore's own client, and a writer at each single server.

Every write registers a new volume, so the final list of volumes shows which writes were lost.
"""

import asyncio
import time
from collections.abc import Sequence
from itertools import count
from typing import NamedTuple

from volstore.client import Client, ClientError, Connection
from volstore.client.over_aiohttp import OverAiohttp
from volstore.drill.exchange import Exchange
from volstore.drill.targets.target import Target, TargetError, TargetServer
from volstore.drill.volumes import NAMESPACE, prepare, volume_body, volume_fields
from volstore.protocol.probes import CLUSTER_HEADER, Lineage

_CLIENTS, _PAUSE = 4, 0.05
_WITHIN = 60.0
_LOOK_EVERY = 0.02


class Write(NamedTuple):
    """An acknowledged write, with its times on the monotonic clock. `cluster` is the ID of the cluster that has
    answered a single server's writer, and "" for the application."""

    volume: str
    began: float
    ended: float
    cluster: str = ""


class Application:
    """`errors` has what the application's client raised, after which the application tried again."""

    def __init__(self, target: Target, exchange: Exchange) -> None:
        self.writes: list[Write] = []
        self.errors: list[str] = []
        self._target, self._exchange = target, exchange
        connection = Connection(",".join(server.url for server in target.nodes), target.access.token, NAMESPACE)
        self.client = Client(connection, transport=OverAiohttp(target.access.tls))
        self._volumes = (f"site-{time.time_ns()}-{number}" for number in count())
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self, single: Sequence[TargetServer] = ()) -> None:
        """Each server in `single` gets a writer that never leaves it. Raises TargetError."""
        if why := await prepare(self._exchange, self._target.nodes, _WITHIN):
            raise TargetError(why)
        work = [*(self._write() for _ in range(_CLIENTS)), *map(self._write_at, single)]
        self._tasks = [asyncio.create_task(one) for one in work]
        await self.has_written()

    async def stop(self) -> None:
        """End the writers, and raise a defect of theirs. The client stays open."""
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        for ended in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(ended, Exception):
                raise ended

    async def has_written(self) -> None:
        """Wait until the application has made a write that began after this call. Raises TargetError."""
        since, seen = time.monotonic(), len(self.writes)
        while not any(write.began > since and not write.cluster for write in self.writes[seen:]):
            if time.monotonic() > since + _WITHIN:
                raise TargetError(f"the application has written nothing for {_WITHIN:g} s: {self.errors[-1:]}")
            await asyncio.sleep(_LOOK_EVERY)

    def longest_wait(self, since: float, until: float) -> float:
        """The longest wait of the application among its writes that ended between these times."""
        waits = (one.ended - one.began for one in self.writes if not one.cluster and since <= one.ended <= until)
        return max(waits, default=0.0)

    async def missing(self) -> list[Write]:
        """The acknowledged writes that the cluster lacks now. Raises ClientError."""
        writes = list(self.writes)
        present = {row["ID"] for row in await self.client.request("GET", "/v1/volumes", {"type": "csi"})}
        return [write for write in writes if write.volume not in present]

    async def _write(self) -> None:
        began = time.monotonic()
        for volume in self._volumes:
            try:
                await self.client.register(volume_fields(volume, ""))
            except ClientError as error:
                self.errors.append(str(error))
                await asyncio.sleep(_PAUSE)
                continue  # The wait goes on.
            self.writes.append(Write(volume, began, time.monotonic()))
            await asyncio.sleep(_PAUSE)
            began = time.monotonic()

    async def _write_at(self, server: TargetServer) -> None:
        for volume in self._volumes:
            began, path, body = time.monotonic(), f"/v1/volume/csi/{volume}", volume_body(volume, "")
            answer = await self._exchange.ask("PUT", server.url, path, {"namespace": NAMESPACE}, body, within=2.0)
            if answer.status == 200 and (said := Lineage.of(answer.headers.get(CLUSTER_HEADER, ""))):
                self.writes.append(Write(volume, began, time.monotonic(), said.id))
            await asyncio.sleep(_PAUSE)
