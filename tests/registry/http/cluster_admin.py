"""The administration of a single leading node, in this process. It records its calls."""

import time
from dataclasses import replace

from tests.registry.http.registry import SERVER
from volstore.registry.api.operator.cluster_admin import NewPeer, Past, Reach
from volstore.registry.health.servers.status import PeerView, ServerStatus
from volstore.registry.http.errors import ApiError
from volstore.registry.http.server.registry import LeadershipMoved

NODE = ServerStatus(
    name="server1",
    cluster_id="c0ffee",
    version="0.1.0",
    role="leader",
    term=2,
    leader="server1",
    first_index=1,
    last_index=9,
    commit_index=9,
    applied_index=9,
    snapshot_index=0,
    fsm_index=7,
    digest="ab" * 16,
    last_contact=0.0,
    last_sync_seconds=0.001,
    disk_free_bytes=80 << 30,
    fault="",
    peers=(PeerView(SERVER, 9, 0, 0.0),),
)


class OneNode:
    """`done` lists the requested changes. `moves`: another node leads when a change is requested."""

    def __init__(self, node: ServerStatus = NODE) -> None:
        self.view = node
        self.moves = False
        self.failure = ""
        self.done: list[tuple[str, object]] = []

    def status(self) -> ServerStatus:
        return self.view

    removes_the_dead = False

    async def backup_made(self) -> None:
        self.view = replace(self.view, last_backup=time.time())

    async def replayed(self) -> None:
        self.view = replace(self.view, applied_index=self.view.commit_index)

    async def as_of(self, index: int | None, time: int | None) -> Past:
        raise ApiError(410, "this server's log doesn't reach back so far")

    async def reach(self) -> Reach:
        return Reach(1, 0, 0)

    async def transfer_leadership(self, to: str | None, deadline: float) -> str:
        self._do("transfer", to)
        return to or self.view.name

    async def add_peer(self, peer: NewPeer, deadline: float) -> None:
        self._do("add", peer)

    async def remove_peer(self, name: str, deadline: float) -> None:
        self._do("remove", name)

    def _do(self, what: str, argument: object) -> None:
        if self.moves:
            raise LeadershipMoved
        self.done.append((what, argument))


ONE_NODE = OneNode()


def cut_off(node: ServerStatus = NODE) -> ServerStatus:
    """As `node` sees itself without a leader."""
    alone = tuple(replace(peer, server=replace(peer.server, leader=False)) for peer in node.peers)
    return replace(node, role="candidate", leader="", peers=alone)
