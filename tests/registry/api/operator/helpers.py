"""Helpers that the tests of the operator's routes share."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from typing import Any

import aiohttp

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.registry import SERVER, InProcessRegistry
from volstore.metrics import Figures, families
from volstore.registry.api.operator.cluster import metrics_route
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.backup.sealed import BackupKeys
from volstore.registry.health.servers.problems import ClusterHealth, Report, judge
from volstore.registry.health.servers.status import PeerView, ServerStatus, ServerView
from volstore.registry.http.server.registry import ClusterView
from volstore.registry.http.server.settings import HttpSettings

NAMES = ("s1", "s2", "s3")


def server(name: str, **changes: Any) -> ServerView:
    plain = ServerView(name, f"{name}-disk", f"{name}:4647", f"{name}:4646", "0.1.0", name == "s1", True, "alive")
    return replace(plain, **changes)


PEERS = tuple(PeerView(server(name), 9, 0, 0.01) for name in NAMES)


def status(name: str, **changes: Any) -> ServerStatus:
    plain = ServerStatus(
        name=name,
        cluster_id="c",
        version="0.1.0",
        role="leader" if name == "s1" else "follower",
        term=2,
        leader="s1",
        first_index=1,
        last_index=9,
        commit_index=9,
        applied_index=9,
        snapshot_index=0,
        fsm_index=7,
        digest="aa",
        last_contact=0.0,
        last_sync_seconds=0.001,
        disk_free_bytes=80 << 30,
        fault="",
        peers=PEERS,
    )
    return replace(plain, **changes)


def judged(*servers: ServerStatus | str, asked: int = 0) -> ClusterHealth:
    """Of these; a name stands for a member that doesn't answer."""
    reports = [Report(one, None, "no answer") if isinstance(one, str) else Report(one.name, one) for one in servers]
    first = reports[asked].status
    assert first is not None
    return judge(first, reports)


class Registry(InProcessRegistry):
    """`leads`: whose HTTP address the leader has; None: this server leads."""

    leads: str | None = None

    def cluster(self) -> ClusterView:
        view = super().cluster()
        if self.leads is None or view.leader is None:
            return view
        return replace(view, leader=replace(SERVER, name="server2", http_address=self.leads))


@dataclass
class Node:
    url: str
    registry: Registry
    operations: OneNode
    session: aiohttp.ClientSession

    async def do(self, method: str, path: str, **options: Any) -> tuple[int, Any]:
        async with self.session.request(method, self.url + path, **options) as response:
            if response.content_type == "application/json":
                return response.status, await response.json()
            return response.status, await response.text()


async def serving(backup_keys: BackupKeys | None = None, *, acl_enabled: bool = False) -> AsyncIterator[Node]:
    registry, operations = Registry(), OneNode()
    figures: list[Figures] = []
    metrics = metrics_route(lambda: families(operations.status(), registry.state, len(registry.watch), figures[0]))
    server = api_server(
        registry,
        HttpSettings(deadline=0.3, acl_enabled=acl_enabled),
        (*operator_routes(operations, backup_keys), metrics),
    )
    figures.append(Figures(server.requests))
    address = await server.start("127.0.0.1", 0)
    async with aiohttp.ClientSession() as session:
        yield Node(f"http://{address}", registry, operations, session)
    await server.stop()
