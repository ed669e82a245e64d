"""`volstore mount` and `unmount`: each mount is an allocation of this node's own.

It is `running` before it claims, and `complete` only after the registry knows that nothing of it is left. This stores
nothing: the registry's work and the host's mounts have all facts.
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import AsyncIterator, Callable

import structlog

from volstore.node import host, mountinfo, remains, user_path
from volstore.node.agent import Agent
from volstore.node.claiming import Claiming, Failed, Step, Wanted
from volstore.node.paths import VolumeKey
from volstore.node.record import DONE, Target
from volstore.node.registry import Registry
from volstore.node.reporting import COMING
from volstore.node.steps import STAGING
from volstore.node.work import ATTACHED, Attachment, Claim, TargetReport

_SPACE = uuid.UUID("6f4e5f0c-5b0f-4f0e-8a1c-0d6a7c9d1e55")
_ADOPTED = "mount"
"""The job of adopted mounts: that of `volstore mount`, as their own is unknown."""
UNDO_SECONDS = 10.0
"""Seconds for which a caller waits while its failed mount is undone. The undoing goes on in any case."""

log = structlog.get_logger()


class Mounting:
    """`problem`: why this node's registration failed, "" if it didn't."""

    def __init__(self, agent: Agent, registry: Registry, problem: Callable[[], str]) -> None:
        self._agent = agent
        self._problem = problem
        self._registry = registry
        self._claiming = Claiming(registry, problem)
        self._undoing: dict[str, asyncio.Task[str]] = {}
        """Tasks that undo mounts, by allocation. They go on without their caller."""

    def allocation_id(self, namespace: str, volume: str, path: str) -> str:
        """The allocation's ID for a mount. It is the same for the same volume, path and node, so that a repeated
        request joins the first."""
        return str(uuid.uuid5(_SPACE, "\0".join((self._registry.identity.id, namespace, volume, path))))

    # Reads.

    def claims(self) -> list[tuple[Attachment, Claim, TargetReport | None]]:
        """All claims on this node, with the state of their targets."""
        attachments = self._agent.work.attachments if self._agent.work is not None else []
        return [(one, claim, self._target(one, claim)) for one in attachments for claim in one.claims]

    def _target(self, one: Attachment, claim: Claim) -> TargetReport | None:
        seen = self._agent.seen
        for volume in seen.attachments if seen else ():
            if (volume.plugin_id, volume.external_id) == (one.plugin_id, one.external_id):
                for target in volume.targets:
                    if target.allocation_id == claim.allocation_id:
                        return target
        return None

    def _find(self, allocation_id: str) -> tuple[Attachment, Claim, TargetReport | None] | None:
        return next((found for found in self.claims() if found[1].allocation_id == allocation_id), None)

    def _is_held(self, allocation_id: str) -> bool:
        found = self._find(allocation_id)
        return found is not None and not found[1].released

    def unclaimed(self) -> list[tuple[remains.Remnant, str]]:
        """The volumes that are here without a claim, with the reasons."""
        return [(one, remains.why(self._agent, one)) for one in remains.remains(self._agent)]

    async def _heard(self, seconds: float) -> None:
        """An agent that has just started doesn't know the claims on this node yet. Raises Failed."""
        try:
            async with asyncio.timeout(seconds):
                while self._agent.work is None:
                    await self._agent.news()
        except TimeoutError:
            raise Failed(f"no server has said yet what is claimed here: {self._problem()}") from None

    def shown_at(self, one: Attachment, claim: Claim) -> str:
        target = self._agent.paths.target(VolumeKey(one.plugin_id, one.external_id), claim.allocation_id)
        return claim.path or target

    # Mount.

    async def mount(self, wanted: Wanted) -> AsyncIterator[Step]:
        """Mount a volume. The last step's text is the path. Raises Failed after undoing the mount. If this is closed
        early, the mount is undone in the background."""
        allocation_id = self.allocation_id(wanted.namespace, wanted.volume, wanted.path)
        deadline = asyncio.get_running_loop().time() + wanted.wait
        if (there := self.there(wanted)) is not None:
            # Others use it: nothing that fails from here on may undo it.
            path, target = there
            if target.read_only != wanted.read_only:
                mode = "read-only" if target.read_only else "writable"
                raise Failed(f"{wanted.volume} is mounted there already, {mode}: unmount it first")
            yield Step("path", path)
            return
        if not self._is_held(allocation_id):
            self._path_must_be_free(wanted.path, allocation_id)
        try:
            async for step in self._claiming.claim(wanted, allocation_id, deadline):
                yield step
            async for step in self._come_up(allocation_id, deadline):
                yield step
        except Failed as error:
            undoing = self.undo(wanted)
            await asyncio.wait((undoing,), timeout=UNDO_SECONDS)
            if not undoing.done():
                raise Failed(f"{error}; it is still being undone: volstore mounts shows how far that is") from None
            if (problem := undoing.exception()) is not None:
                raise Failed(f"{error}; it can't be undone: {problem}") from None
            raise Failed(f"{error}; {undoing.result()}") from None

    def there(self, wanted: Wanted) -> tuple[str, Target] | None:
        """The mount and its path, if an earlier request has completed it and it stays."""
        allocation_id = self.allocation_id(wanted.namespace, wanted.volume, wanted.path)
        if self._agent.work is not None and not self._is_held(allocation_id):
            return None
        for record in self._agent.records.values():
            target = record.targets.get(allocation_id)
            if target is not None and target.progress.phase == DONE:
                path = target.path or self._agent.paths.target(record.key, allocation_id)
                return (path, target) if mountinfo.read().at(path) else None
        return None

    def _path_must_be_free(self, path: str, allocation_id: str) -> None:
        for one, claim, _ in self.claims():
            if path and claim.path == path:
                raise Failed(f"{path} is taken: volume {claim.volume_id} of plugin {one.plugin_id} is, or was, there")
        # If an earlier agent mounted a volume there, it is on record, and this one joins it.
        if path and not any(allocation_id in record.targets for record in self._agent.records.values()):
            try:
                user_path.check_place(path, self._agent.paths.base)
            except host.Refused as refusal:
                raise Failed(str(refusal)) from None

    async def _come_up(self, allocation_id: str, deadline: float) -> AsyncIterator[Step]:
        attached = staged = False
        said = ""
        while True:
            # Create this before the check, so that no change is missed.
            news = asyncio.ensure_future(self._agent.news())
            try:
                if (found := self._find(allocation_id)) is not None:
                    one, claim, target = found
                    if claim.released:
                        raise Failed("it was released meanwhile")
                    if one.state == ATTACHED and not attached:
                        attached = True
                        yield Step("step", "attached")
                    if self._is_staged(one) and not staged:
                        staged = True
                        yield Step("step", "staged")
                    if target is not None and target.state == "published":
                        yield Step("step", "published")
                        yield Step("path", self.shown_at(one, claim))
                        return
                    why = one.error or (target.error if target else "") or self._why(one)
                    if why and why != said:
                        said = why
                        yield Step("waits", why)
                left = deadline - asyncio.get_running_loop().time()
                if left <= 0:
                    raise Failed(said or "it took too long")
                await asyncio.wait((news,), timeout=left)
            finally:
                news.cancel()

    def _is_staged(self, one: Attachment) -> bool:
        return any(
            seen.staged and (seen.plugin_id, seen.external_id) == (one.plugin_id, one.external_id)
            for seen in (self._agent.seen.attachments if self._agent.seen else ())
        )

    def _why(self, one: Attachment) -> str:
        return self._agent.waits(VolumeKey(one.plugin_id, one.external_id)).get(STAGING, "")

    def undo(self, wanted: Wanted) -> asyncio.Task[str]:
        """Undo a failed or abandoned mount, in a task that ends by itself. Its result says what is left."""
        allocation_id = self.allocation_id(wanted.namespace, wanted.volume, wanted.path)

        async def end() -> str:
            steps = self._end(wanted.namespace, wanted.volume, allocation_id, wanted.job, force=False)
            return COMING if COMING in [step.text async for step in steps] else "nothing of it is left"

        def ended(task: asyncio.Task[str]) -> None:
            del self._undoing[allocation_id]
            if not task.cancelled() and (problem := task.exception()) is not None:
                log.warning("mount_not_undone", volume=wanted.volume, path=wanted.path, reason=str(problem))

        task = self._undoing.get(allocation_id)
        if task is None:
            task = self._undoing[allocation_id] = asyncio.create_task(end())
            task.add_done_callback(ended)
        return task

    # Adopt.

    async def adopt(self) -> AsyncIterator[Step]:
        """Claim mounts again that the registry doesn't list, for example after a restore. The registry treats these
        like any claims, so volumes of other nodes stay there. A volume that is only staged is claimed and released, so
        that it is removed properly.
        """
        await self._heard(UNDO_SECONDS)
        for key, item, last in remains.remains(self._agent):
            if item != STAGING:
                yield await self._claim_again(last)
            elif key in self._agent.wanted:
                continue
            elif not last.allocation_id:
                yield Step("waits", f"an unknown volume is staged: volstore unmount -force {key.external_id}")
            else:
                yield (step := await self._claim_again(last))
                if step.kind == "step":
                    async for step in self._end(
                        last.namespace, last.volume_id, last.allocation_id, _ADOPTED, force=False
                    ):
                        if step.kind == "waits":
                            yield step
                    yield Step("step", f"{last.volume_id} was staged for nobody, and is released")
        for one in self._agent.seen.unexpected if self._agent.seen is not None else ():
            if not one.plugin_id:
                yield Step(
                    "waits", f"{one.path} is mounted, and nothing says which volume it shows: unmount it by hand"
                )

    async def _claim_again(self, target: Target) -> Step:
        name = f"{target.volume_id} at {target.path or target.allocation_id}"
        wanted = Wanted(
            namespace=target.namespace,
            volume=target.volume_id,
            path=target.path,
            read_only=target.read_only,
            job=_ADOPTED,
            wait=0,
        )
        try:
            async for _ in self._claiming.claim(wanted, target.allocation_id, asyncio.get_running_loop().time()):
                pass
        except Failed as error:
            return Step("waits", f"{name} can't be adopted: {error}; volstore unmount -force removes it here")
        return Step("step", f"{name} is adopted")

    # Unmount.

    async def unmount(self, what: str, namespace: str, *, force: bool, wait: float) -> AsyncIterator[Step]:
        """Unmount `what`, a path or a volume's ID. Raises Failed; an unmount that has begun goes on."""
        await self._heard(wait)
        found = [
            claim
            for one, claim, _ in self.claims()
            if what in (claim.path, self.shown_at(one, claim))
            or (claim.volume_id, claim.namespace) == (what, namespace)
        ]
        left = [] if found else remains.named(self._agent, what, namespace)
        places = [claim.path or claim.allocation_id for claim in found] + [one.target.path or one.item for one in left]
        if not places:
            raise Failed(f"nothing is mounted here by the name {what}")
        if len(places) > 1:
            raise Failed(f"volume {what} is mounted more than once ({', '.join(places)}): give the path")
        if found:
            claim = found[0]
            steps = self._end(claim.namespace, claim.volume_id, claim.allocation_id, claim.job_id, force=force)
        elif force or remains.goes(self._agent, left[0]):
            steps = self._remove(left[0].key, left[0].item, force=force)
        else:
            raise Failed(f"{what}: {remains.why(self._agent, left[0])}")
        released, why = not found, "it takes longer"
        try:
            async with asyncio.timeout(wait):
                async for step in steps:
                    released, why = True, step.text if step.kind == "waits" else why
                    yield step
        except TimeoutError:
            if not released:
                raise Failed("no server answers, so it isn't released and stays mounted: try again later") from None
            raise Failed(f"{why}; the agent goes on trying") from None

    async def _remove(self, key: VolumeKey | None, item: str, *, force: bool) -> AsyncIterator[Step]:
        """The end of an unmount: a claim ends with its target, and the volume is unstaged after that."""
        if key is not None:
            if force:
                await self._agent.force(key, item)
            async for why in remains.going(self._agent, key):
                yield Step("waits", why)
            if (record := self._agent.records.get(key)) is not None and record.unanswered:
                yield Step("waits", COMING)
        yield Step("step", "unmounted")

    async def _end(
        self, namespace: str, volume: str, allocation_id: str, job: str, *, force: bool
    ) -> AsyncIterator[Step]:
        held = self._find(allocation_id)
        key = VolumeKey(held[0].plugin_id, held[0].external_id) if held else None
        index = await self._claiming.release(namespace, volume, allocation_id, force=force)
        yield Step("step", "released")
        said = ""
        while True:
            news = asyncio.ensure_future(self._agent.news())
            try:
                found = self._find(allocation_id)
                # Older work may not include the claim yet.
                if found is None and self._agent.work is not None and self._agent.work.index >= index:
                    break
                why = found[2].error if found and found[2] else ""
                if why and why != said:
                    said = why
                    yield Step("waits", why)
                await news
            finally:
                news.cancel()
        await self._claiming.complete(allocation_id, namespace, job)
        async for step in self._remove(key, STAGING, force=force):
            yield step
