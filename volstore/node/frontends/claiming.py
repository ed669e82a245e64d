"""The requests by which `volstore mount` and `unmount` claim and release a volume."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Any, TypeVar

from volstore.client import segment
from volstore.csi.codes import Backoff
from volstore.node.frontends.allocations import Allocations, Wanted
from volstore.node.registry import Refused, Registry
from volstore.node.work import READ, WRITE, RegistryUnavailable

T = TypeVar("T")

_RETRY = Backoff(0.5, 5)
_FINAL = re.compile(r"unschedulable: (the volume can't be used as |access modes? |volume \S+ can't be reached from )")
"""Conflicts that no other claim's end resolves: the volume lacks the mode, or is out of this node's reach."""


class Failed(Exception):
    """The operation failed; the text says why."""


class NothingMade(Failed):
    """It failed before the registry could store anything."""


@dataclass(frozen=True, slots=True)
class Step:
    """A completed step (`kind` "step"), or the reason for waiting ("waits"), in words. `index`: the registry's, after
    a claim."""

    kind: str
    text: str
    index: int = 0


class Claiming:
    """`problem`: why this node's registration failed, "" if it didn't."""

    def __init__(self, registry: Registry, allocations: Allocations, problem: Callable[[], str]) -> None:
        self._registry = registry
        self._allocations = allocations
        self._problem = problem

    async def claim(
        self, wanted: Wanted, allocation_id: str, deadline: float, *, resume: bool = False
    ) -> AsyncIterator[Step]:
        """`resume`: take back its release. Raises Failed."""
        failures, said = 0, ""
        failed: type[Failed] = NothingMade
        while True:
            try:
                if problem := self._problem():  # no agent would handle a claim on an unknown node
                    raise RegistryUnavailable(problem)
                before, failed = failed, Failed
                try:
                    await self._allocations.start(allocation_id, wanted)
                except Refused as error:
                    if error.status == 403:
                        raise before(self._lacks_policy(wanted)) from None
                    failed = before
                    raise
                index = await self._claim(wanted, allocation_id, resume=resume)
            except Refused as error:
                if error.status != 409 or _FINAL.match(str(error)):
                    raise failed(str(error)) from None
                why = str(error)
            except RegistryUnavailable as error:
                why = f"the registry can't be asked: {error}"
            else:
                yield Step("step", "claimed", index)
                return
            failures += 1
            if asyncio.get_running_loop().time() >= deadline:
                raise failed(why)
            if why != said:
                said = why
                yield Step("waits", why)
            await asyncio.sleep(min(_RETRY.after(failures), max(0.1, deadline - asyncio.get_running_loop().time())))

    def _lacks_policy(self, wanted: Wanted) -> str:
        return (
            f"Permission denied: this node needs a policy named node-{self._registry.identity.id} that grants "
            f'csi-mount-volume in namespace "{wanted.namespace}"'
        )

    async def _claim(self, wanted: Wanted, allocation_id: str, *, resume: bool) -> int:
        body = {
            "AllocationID": allocation_id,
            "NodeID": self._registry.identity.id,
            "Mode": READ if wanted.read_only else WRITE,
            "Path": wanted.path,
            "AccessMode": wanted.access_mode,
            "AttachmentMode": wanted.attachment_mode,
        }
        try:
            return await self._put(wanted, body | {"Share": True, "Resume": resume})
        except Refused as error:
            if error.status != 400 or "unknown field" not in str(error):
                raise
        return await self._put(wanted, body)  # for servers before level 9

    async def release(self, wanted: Wanted, allocation_id: str, *, force: bool) -> int:
        """Returns the registry's index, 0 if there was nothing to release. Raises Failed."""
        return await self._again(lambda: self._release(wanted, allocation_id, force=force))

    async def complete(self, wanted: Wanted, allocation_id: str) -> None:
        """End the allocation. Raises Failed."""
        await self._again(lambda: self._allocations.complete(allocation_id, wanted))

    async def running(self) -> dict[str, Wanted]:
        """As `Allocations.running`. Raises Failed."""
        return await self._again(self._allocations.running)

    async def _release(self, wanted: Wanted, allocation_id: str, *, force: bool) -> int:
        try:
            return await self._put(wanted, {"AllocationID": allocation_id, "Mode": "release", "Force": force})
        except Refused as error:
            if error.status != 404:
                raise
            return 0

    async def _put(self, wanted: Wanted, body: dict[str, Any]) -> int:
        path = f"/v1/volume/csi/{segment(wanted.volume)}/claim"
        answer = await self._registry.done("PUT", path, body, parameters={"namespace": wanted.namespace})
        return answer.number("X-Nomad-Index") or 0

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
