"""Gathers what a report says about its cluster: who is drilled and by whom, and what became of the owner's volumes."""

import getpass
import os
import socket
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from volstore.drill.exchange import Answer, Exchange
from volstore.drill.record import Facts, OwnVolumes, ServerFacts
from volstore.drill.targets.target import Access, Proxy, Target, TargetError
from volstore.drill.volumes import NAMESPACE

_WITHIN = 60.0
_STATUS = "/v1/operator/node"
_PROXY_LOOKS = 5
"""The proxy is asked so many times for each server, to see where it leads."""
_NAMED = 10


async def read_facts(exchange: Exchange, target: Target) -> Facts:
    """Ask the servers who they are. Raises TargetError, also if the proxy leads to another cluster."""
    said = []
    for server in target.nodes:
        answer = await exchange.ask("GET", server.url, _STATUS, within=_WITHIN)
        if answer.status != 200:
            raise TargetError(f"{server.name} doesn't say which version it runs: {answer.text}")
        said.append(answer.json())
    cluster_id, proxy = said[0]["cluster_id"], target.proxy
    token = await exchange.ask("GET", target.nodes[0].url, "/v1/acl/token/self", within=_WITHIN)
    name = token.json()["Name"] if token.status == 200 and target.access.token else ""
    return Facts(
        cluster_id=cluster_id,
        servers=[ServerFacts(s.name, s.url, own["version"]) for s, own in zip(target.nodes, said, strict=True)],
        run_by=f"{_user()} on {socket.gethostname()}" + (f', with the token "{name}"' if name else ""),
        proxy="" if proxy is None else proxy.url,
        behind_proxy=[] if proxy is None else await _behind(proxy, target, cluster_id),
    )


def _user() -> str:
    try:
        user = getpass.getuser()
    except OSError:  # In a container, the user may have no name.
        user = f"user {os.getuid()}"
    return f"{os.environ['SUDO_USER']} (as {user})" if os.environ.get("SUDO_USER") else user


async def _behind(proxy: Proxy, target: Target, cluster_id: str) -> list[str]:
    """Return the names of the servers that answer through the proxy. The probe must not write to another cluster."""
    exchange, names = Exchange(Access(target.access.token, proxy.tls)), set()
    try:
        for _ in range(_PROXY_LOOKS * len(target.nodes)):
            answer = await exchange.ask("GET", proxy.url, _STATUS, within=_WITHIN)
            if answer.status != 200 or b'"cluster_id"' not in answer.body:
                raise TargetError(f"the proxy {proxy.url} doesn't lead to the healthy servers: {_said(answer)}")
            if (said := answer.json())["cluster_id"] != cluster_id:
                raise TargetError(
                    f"the proxy {proxy.url} leads to {said['name']} of another cluster, {said['cluster_id']}"
                )
            names.add(said["name"])
    finally:
        await exchange.close()
    return sorted(names)


def _said(answer: Answer) -> str:
    return " ".join(f"{answer.status or ''} {answer.text}".split())[:300]


# The owner's volumes.


Listed = Mapping[tuple[str, str], int]
"""The ModifyIndex of each of the owner's volumes, by namespace and ID."""


async def list_own(exchange: Exchange, target: Target) -> Listed:
    """List the volumes outside the drill's namespace. Raises TargetError."""
    answer = await _get(exchange, target, "/v1/volumes", {"type": "csi", "namespace": "*"})
    if answer.status != 200:
        raise TargetError(f"the cluster's own volumes can't be listed: {_said(answer)}")
    rows = (row for row in answer.json() if row["Namespace"] != NAMESPACE)
    return {(row["Namespace"], row["ID"]): row["ModifyIndex"] for row in rows}


async def own_since(before: Listed, exchange: Exchange, target: Target) -> OwnVolumes:
    """Compare the owner's volumes with the list `before`.

    The owner may go on working during a drill. So a difference is harm only if no write since that list explains it.
    """
    try:
        after = await list_own(exchange, target)
    except TargetError as error:
        return OwnVolumes(len(before), harmed=[str(error)])
    changed: list[str] = []
    harmed: list[str] = []
    for key, old in before.items():
        if (new := after.get(key)) == old:
            continue
        name, is_newer = "/".join(key), new is not None and new > old
        # The history is read only where it must explain a difference, or where the report has room for its words.
        last = await _last_change(exchange, target, *key) if not is_newer or len(changed) < _NAMED else None
        if last is not None and last["Index"] > old and (is_newer or new is None):
            by = f", by {last['PlainBy']}" if last["PlainBy"] else ""
            changed.append(f"{name}: {last['PlainSummary']} at {last['Time'][:19]}Z{by}")
        elif is_newer:
            changed.append(f"{name}: written at index {new}")
        elif new is None:
            harmed.append(f"{name} is gone, and its history shows no removal")
        else:
            harmed.append(f"{name} went back from index {old} to index {new}")
    return OwnVolumes(len(before), len(after.keys() - before.keys()), changed, harmed)


async def _last_change(exchange: Exchange, target: Target, namespace: str, id: str) -> dict[str, Any] | None:
    answer = await _get(exchange, target, f"/v1/volume/csi/{quote(id, safe='')}/history", {"namespace": namespace})
    changes: list[dict[str, Any]] = answer.json() if answer.status == 200 else []
    return max(changes, key=lambda change: change["Index"], default=None)


async def _get(exchange: Exchange, target: Target, path: str, parameters: Mapping[str, str]) -> Answer:
    """Ask one server after the other, because a failed drill may have left a server broken."""
    for server in target.nodes:
        answer = await exchange.ask("GET", server.url, path, parameters, within=_WITHIN)
        if answer.status in (200, 404):
            break
    return answer
