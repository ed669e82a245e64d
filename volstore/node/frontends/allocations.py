"""The allocations of `volstore mount`: each mount is one of this node's own.

It is `running` before it claims, and `complete` after the registry knows that nothing of it is left, whoever released
its claim. Nomad's commands wait for that in a drain, and find a node's volumes in its allocations' jobs.
"""

from __future__ import annotations

import time
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from volstore.client import segment
from volstore.node.registry import Registry
from volstore.node.work import READ, Claim

_SPACE = uuid.UUID("6f4e5f0c-5b0f-4f0e-8a1c-0d6a7c9d1e55")
_TASK = "mount"


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """A requested mount. An empty `path`: only at the agent's own target. `wait`: the time limit in seconds.
    Empty modes: the first of the volume's that fit."""

    namespace: str
    volume: str
    path: str
    read_only: bool
    job: str
    wait: float = 0
    access_mode: str = ""
    attachment_mode: str = ""


def wanted_by(claim: Claim) -> Wanted:
    read_only = claim.mode == READ
    return Wanted(
        namespace=claim.namespace, volume=claim.volume_id, path=claim.path, read_only=read_only, job=claim.job_id
    )


class Allocations:
    """Its requests raise Refused and RegistryUnavailable."""

    def __init__(self, registry: Registry, node_name: str) -> None:
        self._registry = registry
        self._node_name = node_name
        self._began: dict[str, int] = {}
        """When the running ones began, in nanoseconds since 1970."""

    def id(self, wanted: Wanted) -> str:
        """The same for the same volume, path and node, so that a repeated request joins the first."""
        parts = (self._registry.identity.id, wanted.namespace, wanted.volume, wanted.path)
        return str(uuid.uuid5(_SPACE, "\0".join(parts)))

    async def start(self, id: str, wanted: Wanted) -> None:
        await self._put(id, wanted, self._began.get(id) or time.time_ns(), running=True)

    async def complete(self, id: str, wanted: Wanted) -> None:
        await self._put(id, wanted, self._began.get(id) or time.time_ns(), running=False)
        self._began.pop(id, None)

    async def running(self) -> dict[str, Wanted]:
        """Those that the registry lists as running, by ID."""
        path = f"/v1/node/{segment(self._registry.identity.id)}/allocations"
        found = {}
        for one in (await self._registry.done("GET", path)).json or ():
            wanted = _mount_of(one)
            if wanted is not None and one["ID"] == self.id(wanted) and one["ClientStatus"] == "running":
                found[one["ID"]] = wanted
                self._began.setdefault(one["ID"], one["CreateTime"])
        return found

    async def _put(self, id: str, wanted: Wanted, began: int, *, running: bool) -> None:
        now = time.time_ns()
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
            "TaskStates": {_TASK: task if running else {**task, "FinishedAt": _date(now)}},
            "ClientStatus": "running" if running else "complete",
            "DesiredStatus": "run" if running else "stop",
            "CreateTime": began,
            "ModifyTime": now,
        }
        await self._registry.done("PUT", "/v1/allocations", {"Allocations": [stub]})
        self._began[id] = began


def _group(wanted: Wanted) -> dict[str, Any]:
    """The task group that a Nomad job with this mount would have."""
    name, read_only = wanted.volume, wanted.read_only
    mount = {"Volume": name, "Destination": wanted.path, "ReadOnly": read_only}
    return {
        "Name": name,
        "Count": 1,
        "Volumes": {name: {"Name": name, "Type": "csi", "Source": name, "ReadOnly": read_only}},
        "Tasks": [{"Name": _TASK, "VolumeMounts": [mount]}],
    }


def _mount_of(allocation: dict[str, Any]) -> Wanted | None:
    match allocation.get("Job"):
        case {"TaskGroups": [{"Tasks": [{"VolumeMounts": [{"Volume": str(name), "Destination": str(path)} as one]}]}]}:
            namespace, job = allocation["Namespace"], allocation["JobID"]
            return Wanted(namespace=namespace, volume=name, path=path, read_only=bool(one.get("ReadOnly")), job=job)
    return None


def _date(nanoseconds: int) -> str:
    return datetime.fromtimestamp(nanoseconds // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
