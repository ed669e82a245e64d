"""The requests by which `volstore mount` and `unmount` claim and release a volume."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVar

from volstore.client import segment
from volstore.node.codes import Backoff
from volstore.node.registry import Refused, Registry
from volstore.node.work import READ, WRITE, RegistryUnavailable

T = TypeVar("T")

_RETRY = Backoff(0.5, 5)


class Failed(Exception):
    """The operation failed; the text says why."""


@dataclass(frozen=True, slots=True)
class Step:
    """A completed step (`kind` "step"), or the reason for waiting ("waits"), in words."""

    kind: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """A requested mount. An empty `path`: only at the agent's own target. `wait`: the time limit in seconds.
    Empty modes: the first of the volume's that fit."""

    namespace: str
    volume: str
    path: str
    read_only: bool
    job: str
    wait: float
    access_mode: str = ""
    attachment_mode: str = ""


class Claiming:
    """`problem`: why this node's registration failed, "" if it didn't."""

    def __init__(self, registry: Registry, problem: Callable[[], str]) -> None:
        self._registry = registry
        self._problem = problem

    async def claim(self, wanted: Wanted, allocation_id: str, deadline: float) -> AsyncIterator[Step]:
        failures, said = 0, ""
        while True:
            try:
                if problem := self._problem():  # no agent would handle a claim on an unknown node
                    raise RegistryUnavailable(problem)
                await self._set(allocation_id, wanted.namespace, wanted.job, "running")
                await self._registry.done(
                    "PUT",
                    f"/v1/volume/csi/{segment(wanted.volume)}/claim",
                    {
                        "AllocationID": allocation_id,
                        "NodeID": self._registry.identity.id,
                        "Mode": READ if wanted.read_only else WRITE,
                        "Path": wanted.path,
                        "AccessMode": wanted.access_mode,
                        "AttachmentMode": wanted.attachment_mode,
                    },
                    parameters={"namespace": wanted.namespace},
                )
            except Refused as error:
                if error.status != 409:
                    raise Failed(str(error)) from None
                why = str(error)
            except RegistryUnavailable as error:
                why = f"the registry can't be asked: {error}"
            else:
                yield Step("step", "claimed")
                return
            failures += 1
            if asyncio.get_running_loop().time() >= deadline:
                raise Failed(why)
            if why != said:
                said = why
                yield Step("waits", why)
            await asyncio.sleep(min(_RETRY.after(failures), max(0.1, deadline - asyncio.get_running_loop().time())))

    async def release(self, namespace: str, volume: str, allocation_id: str, *, force: bool) -> int:
        """Returns the registry's index, 0 if there was nothing to release. Raises Failed."""
        return await self._again(lambda: self._release(namespace, volume, allocation_id, force=force))

    async def complete(self, allocation_id: str, namespace: str, job: str) -> None:
        """End the allocation. Raises Failed."""
        await self._again(lambda: self._set(allocation_id, namespace, job, "complete"))

    async def _release(self, namespace: str, volume: str, allocation_id: str, *, force: bool) -> int:
        try:
            answer = await self._registry.done(
                "PUT",
                f"/v1/volume/csi/{segment(volume)}/claim",
                {"AllocationID": allocation_id, "Mode": "release", "Force": force},
                parameters={"namespace": namespace},
            )
        except Refused as error:
            if error.status != 404:
                raise
            return 0
        return answer.number("X-Nomad-Index") or 0

    async def _set(self, allocation_id: str, namespace: str, job: str, status: str) -> None:
        await self._registry.done(
            "PUT",
            "/v1/allocations",
            {
                "Allocations": [
                    {
                        "ID": allocation_id,
                        "Namespace": namespace,
                        "NodeID": self._registry.identity.id,
                        "JobID": job,
                        "ClientStatus": status,
                        "DesiredStatus": "run" if status == "running" else "stop",
                    }
                ]
            },
        )

    async def _again(self, do: Callable[[], Awaitable[T]]) -> T:
        """Repeat a request until a server answers. Raises Failed for a refusal."""
        failures = 0
        while True:
            try:
                return await do()
            except Refused as error:
                raise Failed(str(error)) from None
            except RegistryUnavailable:
                failures += 1
                await asyncio.sleep(_RETRY.after(failures))
