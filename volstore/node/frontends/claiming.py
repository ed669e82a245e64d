"""The requests by which `volstore mount` and `unmount` claim and release a volume."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, TypeVar

import msgspec

from volstore.client import segment
from volstore.common.refusals import (
    DISK_KEPT,
    FAILING_OVER,
    NEVER,
    NO_VOLUME,
    NODE_CLOSED,
    NOT_YET,
    TAKEN,
    UNKNOWN_FIELD,
)
from volstore.common.retry import Backoff, until_done
from volstore.common.text import command_line
from volstore.common.volume_users import HOLD_SUFFIX, MOST_USERS, MOUNT, MOUNT_JOB, USED_BY, User, reported_users
from volstore.node.frontends.used_names import UsedNames
from volstore.node.registry import ANSWER_SECONDS, OperationRuns, Refused, Registry
from volstore.node.work import READ, WRITE, Claim, RegistryUnavailable, is_hold

# The allocations of `volstore mount`: each mount is one of this node's own.
#
# It is `running` before it claims, and `complete` after the registry knows that nothing of it is left, whoever released
# its claim. Nomad's commands wait for that in a drain, and find a node's volumes in its allocations' jobs.


_SPACE = uuid.UUID("6f4e5f0c-5b0f-4f0e-8a1c-0d6a7c9d1e55")


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """A requested mount. An empty `path`: only at the node agent's own target. `wait`: the time limit in seconds.
    Empty modes: the first of the volume's that fit. `volume_class`: create the volume from it if it doesn't exist, with
    `size` bytes or the class's default. `options` are those of the new volume, as /v1/volume/csi/ID/first-use names
    them. `for_holds`: it is the claim that this boot's holds share. `yields`: like a hold, it fails at once if another
    host keeps the volume. `patience`: further seconds for a driver whose call is running when `wait` is over.
    `user`: who asks for a hold, as far as that is known yet."""

    namespace: str
    volume: str
    path: str
    read_only: bool
    job: str
    wait: float = 0
    access_mode: str = ""
    attachment_mode: str = ""
    volume_class: str = ""
    size: int = 0
    options: tuple[tuple[str, str], ...] = ()
    for_holds: bool = False
    yields: bool = False
    patience: float = 0
    user: User | None = None


def wanted_by(claim: Claim) -> Wanted:
    return Wanted(
        namespace=claim.namespace,
        volume=claim.volume_id,
        path=claim.path,
        read_only=claim.mode == READ,
        job=claim.job_id,
        for_holds=is_hold(claim.allocation_id),
    )


class Allocations:
    """Its requests raise Refused and RegistryUnavailable."""

    def __init__(self, registry: Registry, node_name: str, boot_id: str) -> None:
        self._registry = registry
        self._boot_id = boot_id
        self._node_name = node_name
        self._began: dict[str, int] = {}
        """When the running ones began, in nanoseconds since 1970."""
        self.users: dict[str, list[User]] = {}
        """The users that the registry knows for each running allocation of holds."""

    def id(self, wanted: Wanted) -> str:
        """The same for the same volume, path and node, so that a repeated request joins the first. That of holds
        differs in each boot, so that their end needs no record."""
        volume = self._registry.identity.id, wanted.namespace, wanted.volume
        if not wanted.for_holds:
            return _uuid(*volume, wanted.path)
        return _uuid(*volume, self._boot_id, READ if wanted.read_only else WRITE)[: -len(HOLD_SUFFIX)] + HOLD_SUFFIX

    def is_own(self, id: str, wanted: Wanted) -> bool:
        """Whether this node's agent made it, and no scheduler."""
        return is_hold(id) or id == self.id(wanted)

    def has_ended(self, claim: Claim) -> bool:
        """Whether it is the claim of an earlier boot's holds."""
        return is_hold(claim.allocation_id) and claim.allocation_id != self.id(wanted_by(claim))

    async def start(self, id: str, wanted: Wanted, *, stopping: bool = False, users: list[User] | None = None) -> None:
        """`stopping`: its claim is about to be released, so other nodes should wait for that. `users`: those of its
        holds, if they have changed."""
        users = users or ([wanted.user] if wanted.user else self.users.get(id, []))
        await self._put(id, wanted, users, running=True, stopping=stopping)
        if users:
            self.users[id] = users

    async def complete(self, id: str, wanted: Wanted) -> None:
        await self._put(id, wanted, self.users.get(id, []), running=False)
        self.users.pop(id, None)
        self._began.pop(id, None)

    async def running(self) -> dict[str, Wanted]:
        """Those that the registry lists as running, by ID."""
        path = f"/v1/node/{segment(self._registry.identity.id)}/allocations"
        found = {}
        for one in (await self._registry.done("GET", path)).json or ():
            wanted = _mount_of(one)
            if wanted is not None and self.is_own(one["ID"], wanted) and one["ClientStatus"] == "running":
                found[one["ID"]] = wanted
                self._began.setdefault(one["ID"], one["CreateTime"])
                if is_hold(one["ID"]):
                    self.users.setdefault(one["ID"], reported_users(one))
        return found

    async def _put(self, id: str, wanted: Wanted, users: list[User], *, running: bool, stopping: bool = False) -> None:
        now = time.time_ns()
        began = self._began.get(id) or now
        users = users if is_hold(id) else [User(MOUNT, path=wanted.path)]
        task = {"State": "running" if running else "dead", "StartedAt": _date(began)}
        stub = {
            "ID": id,
            "Name": f"{wanted.job}.{wanted.volume}[0]",
            "Namespace": wanted.namespace,
            "NodeID": self._registry.identity.id,
            "NodeName": self._node_name,
            "JobID": wanted.job,
            "Job": {"TaskGroups": [_group(wanted)]},
            "TaskGroup": wanted.volume,
            "TaskStates": {MOUNT_JOB: task if running else {**task, "FinishedAt": _date(now)}},
            "ClientStatus": "running" if running else "complete",
            "DesiredStatus": "run" if running and not stopping else "stop",
            "CreateTime": began,
            "ModifyTime": now,
            USED_BY: [user.reported() for user in users[:MOST_USERS]],
        }
        await self._registry.done("PUT", "/v1/allocations", {"Allocations": [stub]})
        self._began[id] = began


@lru_cache(maxsize=4096)  # each change of the work asks for them
def _uuid(*parts: str) -> str:
    return str(uuid.uuid5(_SPACE, "\0".join(parts)))


def _group(wanted: Wanted) -> dict[str, Any]:
    """The task group that a Nomad job with this mount would have."""
    name, read_only = wanted.volume, wanted.read_only
    mount = {"Volume": name, "Destination": wanted.path, "ReadOnly": read_only}
    return {
        "Name": name,
        "Count": 1,
        "Volumes": {name: {"Name": name, "Type": "csi", "Source": name, "ReadOnly": read_only}},
        "Tasks": [{"Name": MOUNT_JOB, "VolumeMounts": [mount]}],
    }


def _mount_of(allocation: dict[str, Any]) -> Wanted | None:
    match allocation.get("Job"):
        case {"TaskGroups": [{"Tasks": [{"VolumeMounts": [{"Volume": str(name), "Destination": str(path)} as one]}]}]}:
            namespace, job = allocation["Namespace"], allocation["JobID"]
            return Wanted(namespace=namespace, volume=name, path=path, read_only=bool(one.get("ReadOnly")), job=job)
    return None


def _date(nanoseconds: int) -> str:
    return datetime.fromtimestamp(nanoseconds // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


# Claims and releases.


T = TypeVar("T")

_RETRY = Backoff(0.5, 5)
_HOLDS_RETRY = Backoff(0.2, 0.5)
"""An engine gives a mount only seconds."""
_TOLD_SECONDS = 0.3
"""The time that a node agent needs to tell the registry that a volume's last hold has ended."""
_CREATE_WAIT = "2s"
"""Each member is asked in turn when the time is over, and a caller must hear why it waits."""
_SERVERS_WORDS = re.compile(r".*?operation (\S+) goes on .*to wait for it")
"""What a server says about a create that runs. It is reworded, as the user has no request to repeat."""


class Failed(Exception):
    """The operation failed; the text says why. `reason` is the code of the refusal that caused it, or ""."""

    def __init__(self, text: str, reason: str = "") -> None:
        super().__init__(text)
        self.reason = reason


class NothingMade(Failed):
    """It failed before the registry could store anything."""


@dataclass(frozen=True, slots=True)
class Step:
    """A completed step (`kind` "step"), or the reason for waiting ("waits"), in words. `index`: the registry's, after
    a claim. `details`: further members of its line for the client."""

    kind: str
    text: str
    index: int = 0
    details: dict[str, Any] | None = None


def lost_text(namespace: str, volume: str) -> str:
    options = {} if namespace == "default" else {"namespace": namespace}
    return (
        f"volume {volume} isn't registered, but this host has used it, so no empty disk is made in its place: get it "
        f"back with {command_line('volume restore', volume, **options)}, or start anew with volstore volume create"
    )


class Summary(msgspec.Struct, frozen=True, rename="pascal"):
    """What the registry tells a node about a volume's name (volstore/api/holds.py)."""

    exists: bool
    deleted_index: int
    capacity_bytes: int
    holders: list[str]
    volume_class: str = msgspec.field(name="Class")


class Claiming:
    """`problem`: why this node's registration failed, "" if it didn't. `used`: the names that this host has used."""

    def __init__(
        self, registry: Registry, allocations: Allocations, problem: Callable[[], str], used: UsedNames | None = None
    ) -> None:
        self._registry = registry
        self.allocations = allocations
        self.problem = problem
        self._used = used
        self.creating: set[tuple[str, str]] = set()
        """The volumes whose create a claim is waiting for now, with their namespaces."""
        self.awaits_failover: Callable[[Wanted, bool], None] = lambda wanted, is_so: None
        """Learns from each answer to a claim whether a dead host is in its way."""

    async def claim(
        self,
        wanted: Wanted,
        allocation_id: str,
        deadline: float,
        *,
        resume: bool = False,
        leaves_here: Callable[[], bool] = lambda: False,
    ) -> AsyncIterator[Step]:
        """`resume`: take back its release. `leaves_here`: whether another claim on the volume is being unmounted on
        this node. Raises Failed."""
        failures, said, was_taken = 0, "", False
        failed: type[Failed] = NothingMade
        while True:
            try:
                if problem := self.problem():  # no node agent would handle a claim on an unknown node
                    raise RegistryUnavailable(problem)
                before, failed = failed, Failed
                try:
                    await self.allocations.start(allocation_id, wanted)
                except Refused as error:
                    if error.status == 403:
                        raise before(self.lacks_policy(wanted)) from None
                    failed = before
                    raise
                index = await self._claim_or_create(wanted, allocation_id, resume=resume)
            except Refused as error:
                why, reason = str(error), error.reason
                self.awaits_failover(wanted, reason == FAILING_OVER)
                yields = wanted.for_holds or wanted.yields
                if error.status != 409 or reason in (NEVER, DISK_KEPT) or (yields and reason == NODE_CLOSED):
                    raise failed(why, reason) from None
                if yields and reason == TAKEN and not leaves_here():
                    if was_taken:
                        raise failed(why, reason) from None
                    was_taken = True  # Its last use there may have ended a moment ago.
                    await asyncio.sleep(_TOLD_SECONDS)
                    continue
                if reason == FAILING_OVER:
                    why = f"its host is down, and is being fenced, as its failover is automatic: {why}"
            except RegistryUnavailable as error:
                why, reason = f"the registry can't be asked: {error}", ""
            else:
                self.awaits_failover(wanted, False)
                yield Step("step", "claimed", index)
                return
            failures += 1
            if asyncio.get_running_loop().time() >= deadline:
                raise failed(why, reason)
            if why != said:
                said = why
                yield Step("waits", why)
            pause = (_HOLDS_RETRY if wanted.for_holds else _RETRY).after(failures)
            await asyncio.sleep(min(pause, max(0.1, deadline - asyncio.get_running_loop().time())))

    def lacks_policy(self, wanted: Wanted) -> str:
        return (
            f"Permission denied: this node needs a policy named node-{self._registry.identity.id} that grants "
            f'csi-mount-volume in namespace "{wanted.namespace}"'
        )

    async def _claim_or_create(self, wanted: Wanted, allocation_id: str, *, resume: bool) -> int:
        try:
            return await self._claim(wanted, allocation_id, resume=resume)
        except Refused as error:
            if error.reason != NO_VOLUME or not (wanted.volume_class or wanted.options):
                raise
        self.creating.add((wanted.namespace, wanted.volume))
        try:
            await self.ask_to_create(wanted)
        except OperationRuns as error:
            raise Refused(
                409, _SERVERS_WORDS.sub(r"it is being created by operation \1", str(error)), NOT_YET
            ) from None
        finally:
            self.creating.discard((wanted.namespace, wanted.volume))
        return await self._claim(wanted, allocation_id, resume=resume)

    async def create(self, wanted: Wanted) -> None:
        """Have the volume created, unless it exists. It waits only a moment for the plugin, which is enough to hear
        most refusals. Raises Failed."""
        try:
            with contextlib.suppress(OperationRuns):
                await self.ask_to_create(wanted)
        except Refused as error:
            raise Failed(str(error), error.reason) from None
        except RegistryUnavailable as error:
            raise Failed(f"the registry can't be asked: {error}") from None

    async def ask_to_create(self, wanted: Wanted) -> None:
        """Raises Refused and RegistryUnavailable."""
        if await self.is_lost(wanted.namespace, wanted.volume):
            raise Refused(409, lost_text(wanted.namespace, wanted.volume), NEVER)
        path, node_id = f"/v1/volume/csi/{segment(wanted.volume)}", self._registry.identity.id
        parameters = {"namespace": wanted.namespace, "wait": _CREATE_WAIT}
        volume = {"Class": wanted.volume_class, "RequestedCapacityMin": wanted.size}
        if wanted.options:
            body = {**volume, "NodeID": node_id, **dict(wanted.options)}
            await self._registry.done("PUT", f"{path}/first-use", body, parameters=parameters)
        else:
            parameters |= {"node_id": node_id, "if_missing": "true"}
            volumes = {"Volumes": [{"ID": wanted.volume, **volume}]}
            await self._registry.done("PUT", f"{path}/create", volumes, parameters=parameters)

    async def summary(self, namespace: str, volume: str, seconds: float = ANSWER_SECONDS) -> Summary:
        """Raises Refused, also for a server of 0.2.0, and RegistryUnavailable."""
        path = f"/v1/volume/csi/{segment(volume)}/summary"
        answer = await self._registry.done("GET", path, parameters={"namespace": namespace}, seconds=seconds)
        try:
            return msgspec.json.decode(answer.text, type=Summary)
        except msgspec.DecodeError as error:
            raise RegistryUnavailable(f"its answer can't be read: {error}") from None

    async def is_lost(self, namespace: str, volume: str) -> bool:
        """Whether this host has used a volume that the registry lacks, and whose disk may still exist. Only a delete
        since that use makes the name new again. Raises RegistryUnavailable."""
        if self._used is None:
            return False
        since, is_here = self._used.since(namespace, volume), self._used.is_here(namespace, volume)
        if since is None and not is_here:
            return False
        try:
            summary = await self.summary(namespace, volume)
        except Refused:  # These servers can't tell, so the safe answer counts.
            return True
        return not summary.exists and (is_here or summary.deleted_index < (since or 0))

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
            if error.reason != UNKNOWN_FIELD:
                raise
        return await self._put(wanted, body)  # for servers before level 9

    async def release(self, wanted: Wanted, allocation_id: str, *, force: bool) -> int:
        """Returns the registry's index, 0 if there was nothing to release. Raises Failed."""
        key = str(uuid.uuid4())  # a try that arrives late must not release the allocation's next claim
        return await self._again(lambda: self._release(wanted, allocation_id, key, force=force))

    async def complete(self, wanted: Wanted, allocation_id: str) -> None:
        """End the allocation. Raises Failed."""
        await self._again(lambda: self.allocations.complete(allocation_id, wanted))

    async def running(self) -> dict[str, Wanted]:
        """As `Allocations.running`. Raises Failed."""
        return await self._again(self.allocations.running)

    async def _release(self, wanted: Wanted, allocation_id: str, key: str, *, force: bool) -> int:
        body = {"AllocationID": allocation_id, "Mode": "release", "Force": force}
        try:
            return await self._put(wanted, body, idempotency_token=key)
        except Refused as error:
            if error.status != 404:
                raise
            return 0

    async def _put(self, wanted: Wanted, body: dict[str, Any], **parameters: str) -> int:
        path = f"/v1/volume/csi/{segment(wanted.volume)}/claim"
        answer = await self._registry.done("PUT", path, body, parameters={"namespace": wanted.namespace, **parameters})
        return answer.number("X-Nomad-Index") or 0

    async def _again(self, do: Callable[[], Awaitable[T]]) -> T:
        """Repeat a request until a server answers. Raises Failed for a refusal."""
        try:
            return await until_done(do, RegistryUnavailable, _RETRY)
        except Refused as error:
            raise Failed(str(error)) from None
