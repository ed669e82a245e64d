"""Reads nodes, volumes and claims of a running Nomad, in volstore's form. Fields that Nomad hides are left out."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException
from typing import Any
from urllib.parse import urlencode

from volstore.client import BadAnswer, HttpError, SyncClient, Unreachable, segment
from volstore.formats.hcl.volume_file import definition

_NODE = (
    "ID", "Name", "Datacenter", "NodeClass", "NodePool", "HTTPAddr", "TLSEnabled", "Attributes", "Meta", "Links",
    "CSIControllerPlugins", "CSINodePlugins", "Drivers", "HostNetworks", "NodeResources", "ReservedResources",
    "Resources", "Reserved",
)  # fmt: skip
_HOST_VOLUME = ("Path", "ReadOnly", "ID")
_STATUSES = {"ready": "ready", "initializing": "initializing"}
"""All others count as "down", also "disconnected": the state of such a node is unknown."""
_NO_NAMESPACES = (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED)
"""Before 1.0 only Nomad Enterprise had namespaces."""
ENDED = ("complete", "failed", "lost")
NEVER_CHANGES = -1
"""The index of a list that needn't be followed."""


@dataclass(frozen=True, slots=True)
class Used:
    """A volume of Nomad. `claims`: the allocations (by ID) with a claim to "read" or "write". `running`: the stubs of
    running ones. `unseen`: those that Nomad doesn't show. `modes`: its modes of use, empty if it isn't in use.
    """

    definition: dict[str, Any]
    claims: dict[str, str]
    running: dict[str, dict[str, Any]]
    unseen: set[str]
    modes: dict[str, str]


NOT_USED = Used({}, {}, {}, set(), {})


def node_report(node: dict[str, Any]) -> dict[str, Any]:
    """The body of `PUT /v1/node/ID` for a node that was read."""
    report = {name: node[name] for name in _NODE if node.get(name)}
    report["Status"] = _STATUSES.get(node["Status"], "down")
    report["HostVolumes"] = {
        name: {key: one[key] for key in _HOST_VOLUME if one.get(key)}
        for name, one in (node.get("HostVolumes") or {}).items()
    }
    return report


class Nomad:
    """A running Nomad, or a volstore, which has the same API."""

    def __init__(self, client: SyncClient, namespace: str) -> None:
        """`namespace`: the one to copy; "*" for all."""
        self._client = client
        self.namespace = namespace

    def namespaces(self, index: int) -> tuple[list[dict[str, Any]], int]:
        """The namespaces to copy, as `changed`. Nomad 1.1 can't list the volumes of all together."""
        try:
            rows, index = self.changed("/v1/namespaces", {}, index)
        except HttpError as error:
            if error.status not in _NO_NAMESPACES:
                raise
            rows, index = [{"Name": "default"}], NEVER_CHANGES
        return [row for row in rows if self.namespace in ("*", row["Name"])], index

    def host_volumes(self) -> list[str]:
        """The names of the dynamic host volumes that the token may see. Before 1.10 Nomad has none."""
        try:
            rows = self._client.get("/v1/volumes", type="host", namespace=self.namespace)
        except HttpError as error:
            if error.status not in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN):
                raise
            return []
        return [f"{row['Namespace']}/{row['Name']}" for row in rows or ()]

    def changed_allocations(self) -> Iterator[set[str] | None]:
        """The IDs of allocations as they change, from the event stream. None: any may have changed, as before the
        stream began. Raises ClientError.
        """
        wanted = [("topic", "Allocation"), ("namespace", self.namespace)]
        try:
            with self._client.endless("/v1/event/stream", wanted) as stream:
                yield None
                for line in map(json.loads, stream):
                    yield None if "Missed" in line else {event["Key"] for event in line.get("Events") or ()}
        except (OSError, HTTPException, ValueError) as error:
            raise Unreachable(f"the event stream broke off: {error}") from None

    def node(self, id: str) -> dict[str, Any] | None:
        """A node's report; None if it is gone."""
        node = self._read(f"/v1/node/{segment(id)}")
        return None if node is None else node_report(node)

    def volume(self, namespace: str, id: str) -> Used | None:
        """A volume and its users; None if it is gone."""
        view = self._read(f"/v1/volume/csi/{segment(id)}", namespace)
        if view is None:
            return None
        claims = dict.fromkeys(view.get("ReadAllocs") or {}, "read") | dict.fromkeys(
            view.get("WriteAllocs") or {}, "write"
        )
        known = {stub["ID"]: stub for stub in view.get("Allocations") or []}
        stubs = {id: stub for id in claims if (stub := known.get(id) or self.allocation(namespace, id))}
        running = {id: stub for id, stub in stubs.items() if stub["ClientStatus"] not in ENDED}
        modes = {name: view.pop(name) for name in ("AccessMode", "AttachmentMode") if view.get(name)}
        return Used(definition({**view, "Namespace": namespace}), claims, running, claims.keys() - stubs.keys(), modes)

    def allocation(self, namespace: str, id: str) -> dict[str, Any] | None:
        """An allocation's stub, as in lists; None if it is gone."""
        rows: list[dict[str, Any]] = self._client.get("/v1/allocations", prefix=id, namespace=namespace)
        return rows[0] if rows else None

    def changed(self, path: str, parameters: dict[str, str], index: int) -> tuple[list[dict[str, Any]], int]:
        """Wait until a list changes after `index`, or for a while. Returns the list and its index. Raises
        ClientError."""
        query = urlencode({**parameters, "index": str(index), "wait": WAIT})
        raw, headers = self._client.transfer("GET", f"{path}?{query}")
        try:
            rows = json.loads(raw)
            reached = max(1, int(headers["X-Nomad-Index"]))  # with index 0 it would answer at once
        except (ValueError, TypeError):
            raise BadAnswer(f"{self._client.connection.address} is no Nomad: its list has no index") from None
        return rows or [], reached if reached >= index else 0  # a restored server may begin at a lower index

    def _read(self, path: str, namespace: str = "") -> dict[str, Any] | None:
        try:
            found: dict[str, Any] = self._client.get(path, namespace=namespace)
        except HttpError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return None
        return found


WAIT = "20s"
"""The time of one blocking query; another one follows."""
