"""Keeps the holds. A hold is one use of a volume on this host that ends with its user, and at the latest with the boot.

Containers, fstab mounts and `volstore run` take holds. Their users can be killed without saying goodbye, so this file
also finds and ends the holds that nobody uses. Otherwise their volumes could never move to another host.

A hold uses a claim that is on this host already, or the claim that all holds of the volume share (hold_claims.py).
Ending a hold never takes a volume from a user, because the reconciler unmounts nothing that is still mounted or open
somewhere. If a drain releases the claim, the volume stays until its holds have ended. A fence doesn't wait for the
holds.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Iterator
from pathlib import Path
from typing import NamedTuple
from weakref import WeakValueDictionary

import structlog
from msgspec.structs import replace

from volstore.common.tasks import wait_for
from volstore.linux.engines.compose import Project
from volstore.linux.engines.containers import Container
from volstore.linux.process.cgroups import remove_cgroup
from volstore.node.frontends.claimed import Claimed
from volstore.node.frontends.claiming import Claiming, RequestFailed, Update, WantedMount, wanted_by
from volstore.node.frontends.left_addresses import LeftAddresses
from volstore.node.frontends.mounting import Mounting, once
from volstore.node.holds import hold_users
from volstore.node.holds.hold_claims import LINGER_SECONDS, HoldClaims
from volstore.node.holds.hold_paths import HoldPaths
from volstore.node.holds.hold_store import CONTAINER, FSTAB, RUN, Hold, HoldKey, HoldStore
from volstore.node.holds.hold_table import HoldTable
from volstore.node.holds.hold_users import Process
from volstore.node.holds.left_containers import LeftContainers
from volstore.node.host.host import HostRefused
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.reconcile.record import DONE
from volstore.node.reconcile.replicated import CUT_OFF
from volstore.node.work import is_hold
from volstore.protocol.refusals import NODE_CLOSED
from volstore.protocol.work import FILE_SYSTEM, READ, Attachment, Claim, Root

UNUSED_SECONDS = 60.0
"""How long a container's hold may have no user before it ends. An engine that was killed never sends its Unmount."""
STARTING_SECONDS = 600.0
"""The same limit while the podman process that asked is still running. podman mounts volumes long before it starts a
container."""
SEARCH_SECONDS = 10.0
"""How often to search the host for the containers that use the holds."""
LOOK_SECONDS = 1.0
"""How often to check the holds' paths and processes, and to try again to unmount a busy path."""
RELEASE_SECONDS = 3.0
"""How long a new hold waits for the servers to confirm the release of a volume that is still mounted. After that, it
takes the release back and uses the mount."""
_SECONDS_A_HOLD = 0.001
"""Each check goes through all holds, so the pause after a check grows by this much for each hold."""
_MOST_MISSES = 5

log = structlog.get_logger()


class _Busy(NamedTuple):
    """Why a hold's path couldn't be unmounted, and when that was last tried."""

    why: str
    since: float


class _Surplus(NamedTuple):
    """Says since when a target has had more container holds than containers."""

    since: float
    missed: int = 0
    """How many searches in a row have found no such surplus."""


class Holds:
    """Takes, watches and ends the holds of this host. The constructor raises OSError and RecordStoreError if the stored
    holds can't be read."""

    def __init__(
        self,
        reconciler: Reconciler,
        mounting: Mounting,
        claiming: Claiming,
        table: HoldTable,
        store: HoldStore,
        paths: HoldPaths,
        boot_id: str,
        left: LeftContainers,
    ) -> None:
        self._reconciler = reconciler
        self._mounting = mounting
        self._claims = mounting.claims
        self.claiming = claiming
        self._table = table
        self._store = store
        self._paths = paths
        self._boot_id = boot_id
        self._left = left
        self._changed, self._ready, self._to_search = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._shared = HoldClaims(mounting, claiming, self._table.is_used, self._changed.set)
        self.name_users = self._shared.name_users
        self.is_prolonged = self._shared.is_prolonged
        self.came_or_went = asyncio.Event()
        """This event is set whenever a hold begins or ends. hold_names.py waits for it."""
        self._by_path: dict[str, HoldKey] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        """Each path has a lock, so that only one request at a time works on it."""
        self._taken_at: dict[HoldKey, float] = {}
        self._surplus: dict[str, _Surplus] = {}
        """The targets that have more container holds than containers."""
        self._ending: dict[HoldKey, float] = {}
        """The holds that their users have ended and whose paths are still mounted. The value is the number of seconds
        for which the claim stays afterwards."""
        self._of_ended_projects: set[HoldKey] = set()
        """The containers' holds after which the claim doesn't stay, because their project is leaving this host."""
        self._clearing: dict[str, asyncio.Task[None]] = {}
        self._busy: dict[HoldKey, _Busy] = {}
        self._watched: WeakValueDictionary[HoldKey, asyncio.Event] = WeakValueDictionary()
        self._left_addresses = LeftAddresses(self._changed.set)
        self._closing = 0
        self._freed = False
        """Whether the last hold of a released claim has ended, so that the reconciler can unmount its target."""
        found = store.load()
        self._of_earlier_boots = [hold for hold in found if hold.boot_id != boot_id]
        for hold in found:
            if hold.boot_id == boot_id:
                self._add(hold)

    # These methods only read.

    def get(self, key: HoldKey) -> Hold | None:
        return self._table.by_volume.get((key.namespace, key.volume), {}).get(key)

    def of(self, namespace: str, volume: str) -> list[Hold]:
        return list(self._table.by_volume.get((namespace, volume), {}).values())

    def every(self) -> list[Hold]:
        return [hold for some in self._table.by_volume.values() for hold in some.values()]

    def at(self, path: str) -> HoldKey | None:
        return self._by_path.get(path)

    def directory(self, namespace: str, volume: str, *, read_only: bool = False) -> str:
        """Return the directory in which holds have the volume, or "" if there is none. With `read_only`, only a
        directory that can't be written counts."""
        holds = [hold for hold in self.of(namespace, volume) if self._claims.is_set_up(hold.allocation_id)]
        if read_only:
            holds = [hold for hold in holds if self._paths.is_read_only(hold.target)]
        return min(holds, key=lambda hold: hold.read_only).directory if holds else ""

    def root_of(self, hold: Hold) -> Root | None:
        found = self._claims.find(hold.allocation_id)
        return None if found is None else found.attachment.root

    async def in_containers(self, targets: Collection[str], paths: Collection[str]) -> bool:
        """Return whether a container has mounted one of these targets on purpose. `paths` are where the host shows the
        targets, or has shown them. Raises OSError."""
        return await self._paths.in_containers(targets, paths)

    async def has_left_containers(self, volume_name: str) -> bool:
        """Return whether a service has left containers that mount this volume (left_containers.py)."""
        await self._ready.wait()
        return bool(self._left.of(volume_name))

    def problem_of(self, hold: Hold) -> str:
        """Return why the hold's path can't be unmounted, or ""."""
        return self._busy[hold.key].why if hold.key in self._busy else ""

    def _why_lost(self, allocation_id: str) -> str:
        """Return why the volume is being taken away from an allocation's holds, or "" if it stays."""
        if why := self._why_taken(allocation_id):
            return why
        if allocation_id in self._shared.taking_back:
            return ""
        found = self._claims.find(allocation_id)
        if found is not None:
            return "its claim was released" if found.claim.released else ""
        return "it has left this node" if self._has_left(allocation_id) else ""

    def why_job_must_end(self, allocation_id: str) -> str:
        """Return why a job must let go of an allocation's mount, or "" if it may go on."""
        is_releasing = allocation_id in self._shared.releasing
        return self._why_lost(allocation_id) or self._why_closed() or ("it is being released" if is_releasing else "")

    def _why_closed(self) -> str:
        return "this host is shutting down" if self._closing else ""

    def _why_taken(self, allocation_id: str) -> str:
        return next(filter(None, map(self._reconciler.why_taken, self._claims.targets(allocation_id))), "")

    def _why_kill(self, hold: Hold) -> str:
        """Return why another node may be running the hold's service already, or "" if none can."""
        is_cut_off = any(map(self._reconciler.replicated.is_cut_off, self._claims.targets(hold.allocation_id)))
        return self._why_taken(hold.allocation_id) or (CUT_OFF if is_cut_off else "")

    def _has_left(self, allocation_id: str) -> bool:
        known = self._reconciler.work is not None
        return known and not self._claims.is_taken(allocation_id) and not self._claims.is_set_up(allocation_id)

    # These methods take a hold.

    async def take(
        self,
        key: HoldKey,
        wanted: WantedMount,
        *,
        owner: Process | None = None,
        cgroup: str = "",
        addresses: tuple[str, ...] = (),
        has_containers: bool = False,
    ) -> AsyncGenerator[Update]:
        """Take a hold, and yield the progress. Raises RequestFailed.

        The text of the last update is the volume's directory, or the path at which the node agent has bound it. If the
        request fails or the generator is closed early, the volume is released as it is after any hold.
        """
        deadline = asyncio.get_running_loop().time() + wanted.wait
        await self._ready.wait()
        if why := self._why_closed():
            raise RequestFailed(why)
        try:
            async with self._alone_at(wanted.path, deadline):
                made = await self._check_path(key, wanted)
                if key.kind == RUN and wanted.path and not has_containers:
                    old = self.get(key)
                    has_containers = old.has_containers if old else await self._paths.is_path_blocked(wanted.path)
                # An engine binds the target itself, so a container that only reads can't share the target of a writer.
                exact = key.kind == CONTAINER
                await self._take_back_releases(wanted, exact=exact)
                allocation_id = self._known(wanted, exact=exact) or await self._lingering(wanted, exact=exact)
                if allocation_id is None:
                    async for update in self._mounting.first_work(wanted.wait):
                        yield update
                    allocation_id = self._choose(wanted, exact=exact)
                with self.using(allocation_id):
                    async with contextlib.aclosing(self._mount(wanted, allocation_id, deadline)) as updates:
                        async for update in updates:
                            if update.kind != "path":
                                yield update
                    async for update in self._until_open(wanted, allocation_id, deadline):
                        yield update
                    hold = await self._new(key, wanted, allocation_id, made=made)
                    await self._begin(
                        replace(hold, owner=owner, cgroup=cgroup, addresses=addresses, has_containers=has_containers)
                    )
        except HostRefused as refusal:
            raise RequestFailed(str(refusal)) from None
        except OSError as error:
            raise RequestFailed(f"volume {key.volume} can't be held: {error}") from None
        yield Update("path", hold.path if key.kind == RUN and hold.path else hold.directory)

    @contextlib.asynccontextmanager
    async def for_job(self, wanted: WantedMount) -> AsyncIterator[str]:
        """Provide the allocation of a claim that is mounted here, and claim the volume if there is none. Raises
        RequestFailed.

        A job has no hold, and so keeps the volume from nobody. It only lets the holds' claim linger, and must end when
        `why_job_must_end` gives a reason. A claim that was made for the job is released with the block, unless a hold
        has joined it.
        """
        deadline = asyncio.get_running_loop().time() + wanted.wait
        await self._ready.wait()
        if why := self._why_closed():
            raise RequestFailed(why, NODE_CLOSED)
        async for _ in self._mounting.first_work(wanted.wait):
            pass
        present = self._claims.of_volume(wanted.namespace, wanted.volume)
        staying = [
            found.claim
            for found in present
            if _suits(found, wanted, exact=False) and self._mounting.stays(found.claim)
            if found.claim.allocation_id not in self._shared.releasing
        ]
        if staying:
            allocation_id = min(staying, key=lambda claim: claim.mode == READ).allocation_id
        else:
            allocation_id = self.claiming.allocations.id(_claim_for(wanted))
        with self._shared.prolonged(allocation_id):
            if staying and (found := self._claims.find(allocation_id, (wanted.namespace, wanted.volume))):
                async for _ in self._mounting.follow(found, deadline):
                    pass
            else:
                async with contextlib.aclosing(self._mount(wanted, allocation_id, deadline)) as updates:
                    async for _ in updates:
                        pass
                self._shared.note_made_for_job(allocation_id)
            yield allocation_id
        if not staying and not self._table.is_used(allocation_id) and (found := self._claims.find(allocation_id)):
            await asyncio.wait((self._shared.release(found.claim),), timeout=RELEASE_SECONDS)

    async def block(self, path: str) -> None:
        """Block the path of a standby that has containers, unless the path is in use. Raises RequestFailed."""
        await self._ready.wait()
        async with self._locks.setdefault(path, asyncio.Lock()):
            try:
                if path not in self._by_path:
                    await self._paths.block(path, checked=True)
            except HostRefused as refusal:
                raise RequestFailed(str(refusal)) from None

    def note_containers(self, key: HoldKey, project: Project | None = None, known: tuple[Container, ...] = ()) -> None:
        """Note that an engine runs containers for a run's hold."""
        if (hold := self.get(key)) is not None:
            noted = replace(
                hold, has_containers=True, project=project or hold.project, containers=known or hold.containers
            )
            if noted != hold:
                self._rewrite(noted)

    def _rewrite(self, hold: Hold) -> None:
        self._table.by_volume[hold.key.namespace, hold.key.volume][hold.key] = hold
        try:
            self._store.write(hold)
        except OSError as error:  # The next node agent searches for a hold's containers anyway before the hold ends.
            log.warning("hold_not_written", id=hold.key.id, reason=error.strerror)

    @contextlib.asynccontextmanager
    async def _alone_at(self, path: str, deadline: float) -> AsyncIterator[None]:
        """Lock a path for one request. Raises RequestFailed if the lock doesn't come free in time."""
        lock = self._locks.setdefault(path, asyncio.Lock()) if path else asyncio.Lock()
        try:
            async with asyncio.timeout_at(max(deadline, asyncio.get_running_loop().time() + LOOK_SECONDS)):
                await lock.acquire()
        except TimeoutError:
            raise RequestFailed(f"another request is still at work on {path}") from None
        try:
            yield
        finally:
            lock.release()
            self._changed.set()

    @contextlib.contextmanager
    def using(self, allocation_id: str) -> Iterator[None]:
        """Keep an allocation's claim from being released, as a hold would, for the duration of the block."""
        self._table.uses[allocation_id] += 1
        self._shared.note_use(allocation_id)
        try:
            yield
        finally:
            self._unuse(allocation_id)
            self._changed.set()

    def _unuse(self, allocation_id: str) -> None:
        self._table.uses[allocation_id] -= 1
        if not self._table.uses[allocation_id]:
            del self._table.uses[allocation_id]

    async def _check_path(self, key: HoldKey, wanted: WantedMount) -> bool:
        """Check that the hold may use its path, and clear a dead hold away from there. Return whether the node agent
        makes the mount point or has made it. Raises RequestFailed and HostRefused."""
        path, old = wanted.path, self.get(key)
        if old is not None and old.path != path:
            raise RequestFailed(f"this ID is that of {old}")
        if not path:
            return False
        self._mounting.must_be_unclaimed(path)
        there = self.get(self._by_path[path]) if path in self._by_path else None
        if there is None:
            return await self._paths.check_place(path, empty=key.kind == RUN)
        shown = self._paths.shows(path, there.origin)
        if there.key != key and (shown or self._paths.lives(there.owner)):
            raise RequestFailed(f"{path} is taken: volume {there.key.volume} is held there")
        if shown and there.read_only != wanted.read_only:
            mode = "read-only" if there.read_only else "writable"
            raise RequestFailed(f"{key.volume} is mounted there already, {mode}: unmount it first")
        if shown:
            return there.made
        if there.key == key and key.kind == RUN:
            # The run takes over a hold that can't end, because a copy of its bind is in use in another mount namespace.
            return await self._paths.check_place(path, empty=True) or there.made
        await self._clear(there, LINGER_SECONDS)
        return await self._paths.check_place(path, empty=key.kind == RUN)

    def _known(self, wanted: WantedMount, *, exact: bool) -> str | None:
        """Return the allocation of another hold that this hold can share while no server has answered since the node
        agent started. A claim that holds are using can't have been released by the earlier node agent."""
        if self._reconciler.work is None:
            for hold in self.of(wanted.namespace, wanted.volume):
                targets = self._claims.targets(hold.allocation_id).values()
                suits = all(_serves(wanted, target.read_only, exact=exact) for target in targets)
                if suits and self._claims.is_set_up(hold.allocation_id):
                    return hold.allocation_id
        return None

    async def _lingering(self, wanted: WantedMount, *, exact: bool) -> str | None:
        """Return an allocation of this boot that is still mounted without a hold, while no server has answered since
        the node agent started. The earlier node agent may have sent its release, so the release is taken back."""
        for read_only in (True, False):
            claim = dataclasses.replace(_kept_claim(wanted), read_only=read_only)
            allocation_id = self.claiming.allocations.id(claim)
            if self._reconciler.work is None and _serves(wanted, read_only, exact=exact):
                with contextlib.suppress(RequestFailed):
                    async for _ in self._mounting.first_work(0):
                        pass
                if self._reconciler.work is None and self._is_mounted(allocation_id):
                    await self._shared.take_back(allocation_id, claim)
                    return allocation_id
        return None

    async def _take_back_releases(self, wanted: WantedMount, *, exact: bool) -> None:
        """Take back the volume's releases that no server confirms, if the volume is still mounted. Otherwise an outage
        of the servers would keep a restarting service from the volume that it has just had."""
        for found in self._claims.of_volume(wanted.namespace, wanted.volume):
            allocation_id = found.claim.allocation_id
            release = self._shared.releasing.get(allocation_id)
            if release is None or not _suits(found, wanted, exact=exact):
                continue
            await asyncio.wait((release,), timeout=0 if self.claiming.problem() else RELEASE_SECONDS)
            if not release.done() and self._claims.is_taken(allocation_id) and self._is_mounted(allocation_id):
                await self._shared.take_back(allocation_id, _kept_claim(wanted_by(found.claim)))

    def _is_mounted(self, allocation_id: str) -> bool:
        paths, table = self._reconciler.paths, self._reconciler.table()
        return any(
            target.progress.phase == DONE and table.at(paths.target(volume, allocation_id))
            for volume, target in self._claims.targets(allocation_id).items()
        )

    def _choose(self, wanted: WantedMount, *, exact: bool) -> str:
        """Return the allocation of a suitable claim that is on this host already, or else the allocation for a new
        claim."""
        found = self._claims.of_volume(wanted.namespace, wanted.volume)
        for claimed in sorted(
            found, key=lambda other: (other.claim.mode != READ, not is_hold(other.claim.allocation_id))
        ):
            if self._can_be_joined(claimed.claim) and _suits(claimed, wanted, exact=exact):
                return claimed.claim.allocation_id
        return self.claiming.allocations.id(_claim_for(wanted))

    def _can_be_joined(self, claim: Claim) -> bool:
        return (
            (is_hold(claim.allocation_id) or self._mounting.is_permanent(claim))
            and self._mounting.stays(claim)
            and claim.allocation_id not in self._shared.releasing
        )

    async def _mount(self, wanted: WantedMount, allocation_id: str, deadline: float) -> AsyncGenerator[Update]:
        """Wait until the allocation's claim is mounted, and claim the volume first if that is needed."""
        if self._reconciler.work is None:
            return
        found = self._claims.find(allocation_id)
        if found is not None and self._can_be_joined(found.claim) and _suits(found, wanted, exact=False):
            async for update in self._mounting.follow(found, deadline):
                yield update
            return
        clock = asyncio.get_running_loop().time
        if (release := self._shared.releasing.get(allocation_id)) is not None:
            await asyncio.wait((release,), timeout=max(LOOK_SECONDS, deadline - clock()))
            if not release.done():
                raise RequestFailed("the volume is being released here, and no server answers")
        request = dataclasses.replace(_claim_for(wanted), wait=max(0.0, deadline - clock()))
        async with contextlib.aclosing(self._mounting.mount(request, self._why_closed)) as updates:
            async for update in updates:
                yield update

    async def _until_open(self, wanted: WantedMount, allocation_id: str, deadline: float) -> AsyncIterator[Update]:
        """Wait while a replicated disk is closed. It may still be mounted here, and show old data from the cache, when
        another host has taken it over. Raises RequestFailed."""
        why_closed, said = self._reconciler.replicated.why_closed, ""
        while why := next(filter(None, map(why_closed, self._claims.targets(allocation_id))), ""):
            left = deadline - asyncio.get_running_loop().time()
            if (final := self._why_lost(allocation_id) or self._why_closed()) or left <= 0:
                raise RequestFailed(f"volume {wanted.volume} can't be used here now: {final or why}")
            if why != said:
                yield Update("waits", said := why)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(left, LOOK_SECONDS)):
                    await self._reconciler.news()

    async def _new(self, key: HoldKey, wanted: WantedMount, allocation_id: str, *, made: bool) -> Hold:
        for volume, on_record in self._claims.targets(allocation_id).items():
            if on_record.progress.phase == DONE:
                target = self._reconciler.paths.target(volume, allocation_id)
                directory = on_record.directory(target)
                beside = self._reconciler.records[volume].targets.values()
                if (
                    not wanted.read_only
                    and self._paths.is_read_only(target)
                    and any(other.read_only for other in beside)
                ):
                    raise RequestFailed(
                        f"its plugin has mounted {key.volume} read-only for a reader here: end that use first"
                    )
                return Hold(
                    key=key,
                    boot_id=self._boot_id,
                    allocation_id=allocation_id,
                    target=target,
                    directory=directory,
                    origin=await self._paths.origin(target, directory),
                    read_only=wanted.read_only,
                    path=wanted.path,
                    made=made,
                )
        raise RequestFailed(f"volume {key.volume} is being unmounted here: try again")

    async def _begin(self, hold: Hold) -> None:
        """Store the hold, and bind its path. The hold is written first, so that the next node agent can remove the bind
        after a crash."""
        if why := self._why_lost(hold.allocation_id):
            raise RequestFailed(f"volume {hold.key.volume} is being taken away: {why}")
        id = hold.allocation_id
        is_usable = any(self._reconciler.is_usable(volume, id) for volume in self._claims.targets(id))
        if not is_usable or ((found := self._claims.find(id)) is not None and not self._mounting.stays(found.claim)):
            raise RequestFailed(f"volume {hold.key.volume} is being unmounted here: try again")
        old = self.get(hold.key)
        if old is not None and hold.key.kind == CONTAINER:
            hold = replace(hold, count=old.count + 1)
        elif old and self._paths.shows(old.path, old.origin) and not self._paths.shows(old.path, hold.origin):
            raise RequestFailed(f"{old.path} shows an earlier mount of the volume: unmount it first")
        self._store.write(hold)
        if old is not None:
            self._remove(old)
        self._add(hold)
        if hold.key.kind == RUN and hold.path and not self._paths.shows(hold.path, hold.origin):
            self._ending[hold.key] = LINGER_SECONDS  # If the bind fails, this entry makes the hold end.
            await self._paths.bind(hold.target, hold.directory, hold.path, read_only=hold.read_only)
            del self._ending[hold.key]
        log.info("hold_taken", kind=hold.key.kind, id=hold.key.id, volume=hold.key.volume, count=hold.count)

    def _add(self, hold: Hold) -> None:
        self._table.by_volume.setdefault((hold.key.namespace, hold.key.volume), {})[hold.key] = hold
        self._table.uses[hold.allocation_id] += 1
        self.came_or_went.set()
        self._taken_at[hold.key] = asyncio.get_running_loop().time()
        if hold.path:
            self._by_path[hold.path] = hold.key

    def _remove(self, hold: Hold) -> None:
        volume = hold.key.namespace, hold.key.volume
        del self._table.by_volume[volume][hold.key]
        if not self._table.by_volume[volume]:
            del self._table.by_volume[volume]
        self._unuse(hold.allocation_id)
        self.came_or_went.set()
        self._by_path.pop(hold.path, None)
        self._of_ended_projects.discard(hold.key)
        for facts in (self._taken_at, self._ending, self._busy):
            facts.pop(hold.key, None)

    # These methods end a hold.

    def end(self, key: HoldKey, linger: float = LINGER_SECONDS) -> None:
        """End a hold, or count down the mounts of a container's hold. A hold with a path ends only when that path has
        been unmounted. If the claim has no other hold, it stays for `linger` seconds."""
        if (hold := self.get(key)) is None:
            return
        if hold.target in self._surplus:
            self._to_search.set()
        if hold.count > 1:
            self._rewrite(replace(hold, count=hold.count - 1))
        elif hold.path:
            self._ending[key] = linger
            self._busy.pop(key, None)
            self._changed.set()
        else:
            self._drop(hold, linger)

    async def end_and_wait(self, key: HoldKey, *, at_once: bool, wait: float) -> AsyncGenerator[Update]:
        """End a hold, and wait until it is gone. With `at_once`, also release its claim unless other holds use it, and
        wait until the volume is unmounted. Raises RequestFailed, but what has begun goes on in the background."""
        deadline = asyncio.get_running_loop().time() + wait
        hold = self.get(key)
        self.end(key, 0 if at_once else LINGER_SECONDS)
        try:
            async with asyncio.timeout_at(max(deadline, asyncio.get_running_loop().time() + LOOK_SECONDS)):
                while key in self._ending:
                    await self._news_of(key)
        except TimeoutError:
            why = self._busy[key].why if key in self._busy else "it is still being unmounted"
            raise RequestFailed(f"{why}; the node agent goes on trying") from None
        yield Update("step", "ended")
        found = self._claims.find(hold.allocation_id) if hold is not None and at_once else None
        if found is not None and is_hold(id := found.claim.allocation_id) and not self._table.is_used(id):
            async for update in self._release(found, deadline):
                yield update

    async def release_unused(self, namespace: str, volume: str, wait: float) -> None:
        """Release the volume's claims that no hold uses, and wait until they are unmounted. Raises RequestFailed."""
        deadline = asyncio.get_running_loop().time() + wait
        for found in self._claims.of_volume(namespace, volume):
            if is_hold(id := found.claim.allocation_id) and not self._table.is_used(id):
                async for _ in self._release(found, deadline):
                    pass

    async def _release(self, found: Claimed, deadline: float) -> AsyncIterator[Update]:
        release = self._shared.release(found.claim)
        await asyncio.wait((release,), timeout=max(LOOK_SECONDS, deadline - asyncio.get_running_loop().time()))
        if not release.done():
            raise RequestFailed("no server answers, so it isn't released yet; the node agent goes on trying")
        if release.cancelled():  # A new hold has taken the release back.
            return
        release.result()
        yield Update("step", "released")
        try:
            async for update in self._mounting.gone(found, deadline):
                yield update
        except RequestFailed:
            # If the claim is in force again, a new hold has taken the release back, and that is no failure.
            if not self._claims.is_taken(found.claim.allocation_id):
                raise

    def _drop(self, hold: Hold, linger: float) -> None:
        if hold.key in self._of_ended_projects:
            linger = 0
        for volume in hold.project.volumes if hold.project is not None else ():
            self._send_along(hold.key.namespace, volume)
        self._remove(hold)
        self._forget(hold)
        if not self._table.is_used(hold.allocation_id):
            self._shared.keep(hold.allocation_id, 0 if self._closing else linger)
            if (found := self._claims.find(hold.allocation_id)) is not None and found.claim.released:
                self._freed = True
        self._tell(hold.key)
        self._changed.set()

    def _send_along(self, namespace: str, volume: str) -> None:
        """Release a project's volume as soon as no container has it. The next host would be refused a lingering one."""
        self._of_ended_projects |= {hold.key for hold in self.of(namespace, volume) if hold.key.kind == CONTAINER}
        for found in self._claims.of_volume(namespace, volume):
            if is_hold(id := found.claim.allocation_id) and not self._table.is_used(id):
                self._shared.keep(id, 0)

    def _forget(self, hold: Hold) -> None:
        log.info("hold_ended", kind=hold.key.kind, id=hold.key.id, volume=hold.key.volume)
        self._left.note(hold)
        # The run's processes were killed, and its cgroup can be removed only after they have exited.
        if hold.cgroup and not self._paths.lives(hold.owner):
            asyncio.get_running_loop().call_later(LOOK_SECONDS, remove_cgroup, Path(hold.cgroup))
        try:
            self._store.remove(hold.key)
        except OSError as error:  # The next node agent will load the hold, find that it has no user, and end it.
            log.warning("hold_not_removed", id=hold.key.id, reason=error.strerror)

    async def _clear(self, hold: Hold, linger: float, *, sealed: bool = False) -> None:
        """Unmount a hold's path, and end the hold. The path's lock must be held. Raises HostRefused and OSError."""
        found = self._claims.find(hold.allocation_id)
        force = found is not None and found.claim.force
        if hold.key.kind == RUN and await self._paths.kill_containers(hold):
            self.note_containers(hold.key)
            hold = self.get(hold.key) or hold
        await self._paths.unbind(
            hold.target,
            hold.path,
            hold.origin,
            made=hold.made and not hold.has_containers,
            sealed=sealed or hold.has_containers,
            force=force,
            of_fstab=hold.key.kind == FSTAB,
        )
        if hold.has_containers:
            await self._paths.clear_containers(hold)
        self._drop(hold, linger)

    async def watch(self, key: HoldKey) -> AsyncGenerator[Update]:
        """Wait until the volume is being taken away from a hold, and yield one update that says why. Its kind is
        "revoked" if another node may have the volume already."""
        while not (why := self._why_over(hold := self.get(key))):
            await self._news_of(key)
        yield Update("revoked" if hold is not None and self._why_kill(hold) else "step", why)

    def _why_over(self, hold: Hold | None) -> str:
        if hold is None:
            return "the hold has ended"
        if why := self._why_kill(hold):
            return why
        bound = hold.key.kind == RUN and hold.path and not self._is_locked(hold.path)
        unmounted = bound and not self._paths.shows(hold.path, hold.origin)
        return self._why_lost(hold.allocation_id) or (f"{hold.path} was unmounted" if unmounted else "")

    async def _news_of(self, key: HoldKey) -> None:
        event = self._watched.setdefault(key, asyncio.Event())
        await event.wait()

    def _tell(self, key: HoldKey) -> None:
        if (event := self._watched.pop(key, None)) is not None:
            event.set()

    def close(self, seconds: float) -> None:
        """Prepare for a shutdown. For so many seconds no new hold is granted, and each claim is released as soon as its
        last hold ends."""

        def open_again() -> None:
            self._closing -= 1

        self._closing += 1
        self._to_search.set()
        asyncio.get_running_loop().call_later(seconds, open_again)

    async def release_all(self, wait: float) -> AsyncGenerator[Update]:
        """Release the claims of all holds for a shutdown, and wait until other hosts can have their volumes. Raises
        RequestFailed."""
        deadline = asyncio.get_running_loop().time() + wait
        self._closing += 1
        self._to_search.set()
        try:
            if self._table.by_volume or self._reconciler.records:
                async for update in self._mounting.first_work(wait):
                    yield update
            problems = await self._release_present(deadline)
            if not any(problems):
                await self._until_none_is_claiming(deadline)
                problems = await self._release_present(deadline)
        finally:
            self._closing -= 1
        if any(problems):
            raise RequestFailed("; ".join(filter(None, problems)))
        await self._until_all_have_left(deadline)
        yield Update("step", "released")

    async def _release_present(self, deadline: float) -> list[str]:
        """Release the claims of holds that the work lists now. Return for each why it isn't gone, if it isn't."""
        found = [claimed for claimed in self._claims.at("") if is_hold(claimed.claim.allocation_id)]
        return await asyncio.gather(*(self._why_not_gone(claimed, deadline) for claimed in found))

    async def _until_none_is_claiming(self, deadline: float) -> None:
        """Wait for the requests that have no claim yet. They give up at their next try, but a try that is under way may
        still succeed. A claim that came after the release would stay on a host that is off."""
        try:
            async with asyncio.timeout_at(deadline):
                await self._mounting.until_holds_have_claimed()
        except TimeoutError:
            raise RequestFailed("no server has answered the claim of a waiting container or mount") from None

    async def _until_all_have_left(self, deadline: float) -> None:
        """Wait until the servers list no volume that is leaving this node. Raises RequestFailed.

        An unmounted volume belongs to this node until the servers have the report of the unmount, and until a
        controller has detached the disk. This node agent may have to do both, and systemd stops it next.
        """

        def leaving() -> list[Attachment]:
            attachments = self._reconciler.wanted.values()
            return [attachment for attachment in attachments if all(claim.released for claim in attachment.claims)]

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                while leaving():
                    await self._reconciler.news()
        if left := leaving():
            why = "the servers haven't confirmed that it has left this node"
            raise RequestFailed(
                "; ".join(f"volume {volume.volume_id}: {volume.error or volume.awaits or why}" for volume in left)
            )

    async def _why_not_gone(self, found: Claimed, deadline: float) -> str:
        try:
            async for _ in self._release(found, deadline):
                pass
        except RequestFailed as error:
            return f"volume {found.claim.volume_id}: {error}"
        return ""

    # These methods end the holds whose users are gone.

    async def run(self) -> None:
        """Clean up after the holds of earlier boots, and then watch the holds until the task is cancelled."""
        try:
            for hold in self._of_earlier_boots:
                await self._tidy(hold)
            self._ready.set()
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow_claims())
                group.create_task(self._end_unused())
                await self._keep_looking()
        finally:
            self._shared.stop()
            for task in self._clearing.values():
                task.cancel()

    async def _tidy(self, hold: Hold) -> None:
        try:
            if hold.has_containers and hold.path:
                await self._paths.block(hold.path)
            elif hold.key.kind == RUN and hold.path:
                await self._paths.give_back(hold.path, made=hold.made)
        except HostRefused as refusal:
            log.warning("mount_point_left", path=hold.path, reason=str(refusal))
        self._forget(hold)

    async def _follow_claims(self) -> None:
        while True:
            await self._reconciler.news()
            self._changed.set()

    async def _keep_looking(self) -> None:
        clock = asyncio.get_running_loop().time
        while True:
            self._changed.clear()
            holds = self.every()
            for hold in holds:
                self._look_at(hold, clock())
            due = max(0.001, self._shared.look() - clock())
            if self._freed:
                self._freed = False
                self._reconciler.reconcile()
            waits = any(hold.key.kind != CONTAINER for hold in holds)
            await wait_for(self._changed, min(due, LOOK_SECONDS if waits else UNUSED_SECONDS))
            await asyncio.sleep(len(holds) * _SECONDS_A_HOLD)

    def _is_locked(self, path: str) -> bool:
        lock = self._locks.get(path)
        return lock is not None and lock.locked()

    def _look_at(self, hold: Hold, now: float) -> None:
        key = hold.key
        if key in self._watched and self._why_over(hold):
            self._tell(key)
        if not hold.path:
            if not (self._is_orphaned(hold) or self._has_left(hold.allocation_id)):
                return
            if hold.has_containers:
                once(self._clearing, hold.directory, lambda: self._drop_with_containers(hold))
            else:
                self._drop(hold, 0)
        elif self._is_locked(hold.path) or (key in self._busy and now < self._busy[key].since + LOOK_SECONDS):
            return
        elif (linger := self._must_go(hold)) is not None:
            once(self._clearing, hold.path, lambda: self._try_to_clear(hold, linger))

    def _is_orphaned(self, hold: Hold) -> bool:
        """Return whether the hold belongs to a `volstore run` that has died, and whose IP addresses are gone. This also
        kills the run's command if the run has died or the node was fenced."""
        if hold.key.kind != RUN:
            return False
        lives = self._paths.lives(hold.owner)
        if lives and not self._why_taken(hold.allocation_id):
            return False
        try:
            if hold.cgroup:
                hold_users.empty_cgroup(hold.cgroup)
        except OSError as error:  # This is safe, because the volume isn't unmounted while the command uses it.
            log.warning("cgroup_not_emptied", cgroup=hold.cgroup, reason=error.strerror)
        return not lives and self._left_addresses.are_gone(hold)

    def _must_go(self, hold: Hold) -> float | None:
        """Decide about a hold that has a path. If it must end, return the seconds for which its claim stays. Otherwise
        return None."""
        if self._is_orphaned(hold):
            return 0
        if hold.key in self._ending:
            return self._ending[hold.key]
        if hold.key.kind == FSTAB:
            over = self._why_lost(hold.allocation_id) or not self._paths.shows(hold.path, hold.origin)
            return LINGER_SECONDS if over and not self._paths.lives(hold.owner) else None
        return 0 if self._why_taken(hold.allocation_id) else None

    async def _drop_with_containers(self, hold: Hold) -> None:
        """End the hold of a dead run that has containers and no path."""
        try:
            await self._paths.clear_containers(hold)
        except OSError as error:  # This is safe, because the volume isn't unmounted while a container has it.
            log.warning("containers_not_killed", volume=hold.key.volume, reason=str(error))
        if self.get(hold.key) is hold:
            self._drop(hold, 0)

    async def _try_to_clear(self, hold: Hold, linger: float) -> None:
        async with self._locks.setdefault(hold.path, asyncio.Lock()):
            if self.get(hold.key) is not hold:
                return
            # After a drain or a fence, this host's services are still set to start on the path, so it must stay sealed.
            taken = hold.key not in self._ending and bool(self._why_lost(hold.allocation_id))
            try:
                await self._clear(hold, linger, sealed=taken and hold.key.kind == FSTAB)
            except (HostRefused, OSError) as error:
                if self.problem_of(hold) != str(error):
                    log.warning("hold_stays", path=hold.path, reason=str(error))
                self._busy[hold.key] = _Busy(str(error), asyncio.get_running_loop().time())

    async def _end_unused(self) -> None:
        """Search regularly for the containers that use the holds, and end the holds that have none."""
        clock = asyncio.get_running_loop().time
        while True:
            is_urgent = self._closing or any(surplus.missed for surplus in self._surplus.values())
            await wait_for(self._to_search, LOOK_SECONDS if is_urgent else SEARCH_SECONDS)
            self._to_search.clear()
            if not (holds := [hold for hold in self.every() if hold.key.kind == CONTAINER]):
                self._surplus = {}
                continue
            try:
                users = await self._paths.count_users({hold.target for hold in holds})
            except OSError as error:
                log.warning("holds_not_checked", reason=str(error))
                continue
            self._end_surplus([hold for hold in holds if self.get(hold.key) is hold], users, clock())

    def _end_surplus(self, holds: list[Hold], users: dict[str, int], now: float) -> None:
        """End the container holds that a killed engine has left behind.

        Nothing says which container a hold belongs to. But if a target has had more holds than containers for a long
        time, some hold is left over, and it ends as soon as the last container is gone. A search may still count a
        container whose hold has just ended, so a surplus is forgotten only after several searches have missed it.
        """
        counts: Counter[str] = Counter()
        for hold in holds:
            counts[hold.target] += hold.count
        before, self._surplus = self._surplus, {}
        for target, count in counts.items():
            old = before.get(target)
            if count > users[target]:
                self._surplus[target] = _Surplus(now if old is None else old.since)
            elif old is not None and old.missed < _MOST_MISSES:
                self._surplus[target] = _Surplus(old.since, old.missed + 1)
        for hold in holds:
            if users[hold.target]:
                continue
            unused_since = max(self._surplus[hold.target].since, self._taken_at[hold.key])
            patience = STARTING_SECONDS if self._paths.lives(hold.owner) else UNUSED_SECONDS
            if self._closing or now - unused_since >= patience:
                self._drop(hold, LINGER_SECONDS)


def _claim_for(wanted: WantedMount) -> WantedMount:
    """Return the request for the claim that the holds of this volume share."""
    return dataclasses.replace(wanted, path="", attachment_mode=FILE_SYSTEM, for_holds=True)


def _kept_claim(wanted: WantedMount) -> WantedMount:
    """Return the request to claim a volume again that is still mounted here. Such a request must never create the
    volume."""
    return dataclasses.replace(_claim_for(wanted), volume_class="", options=())


def _serves(wanted: WantedMount, read_only: bool, *, exact: bool) -> bool:
    """Return whether a target with this mode can serve the hold. A writable target serves a reader too, unless `exact`
    is set."""
    return read_only == wanted.read_only or (wanted.read_only and not exact)


def _suits(found: Claimed, wanted: WantedMount, *, exact: bool) -> bool:
    return (
        found.attachment.attachment_mode == FILE_SYSTEM
        and wanted.access_mode in ("", found.attachment.access_mode)
        and _serves(wanted, found.claim.mode == READ, exact=exact)
    )
