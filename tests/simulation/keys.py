"""The keys that members share (`PutClusterKeys`): each process runs the real `KeySharing`, and seals all the time."""

import asyncio
import os
from random import Random
from typing import TYPE_CHECKING, cast

import pytest

from cluster.sealing import KEY_BYTES, Keyring
from volstore.common.quorum import majority
from volstore.registry.http.errors import ApiError
from volstore.registry.http.server.registry import Registry
from volstore.registry.server.leader import cluster_keys
from volstore.registry.server.leader.cluster_keys import KeySharing, opened

if TYPE_CHECKING:
    from tests.simulation.server import Server
    from tests.simulation.world import World

_SEALS_EVERY = 0.1
_SETTLES_WITHIN = 12.0
"""Seconds: a proposal from the time of the faults may wait for its deadline first."""


class Keys:
    """A key seals only if most voters open it. At peace all members open every key that has sealed, and the current
    one was never given to a former member, or to a former key of a member."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._random = Random(f"keys {world.settings.seed}")
        self._files: dict[str, list[bytes]] = {}
        """The key file that belongs to each disk, the newest key first."""
        self._sealed: set[int] = set()
        self._given: dict[int, set[bytes]] = {}
        """The public keys that ever had a copy of each cluster key."""

    def follow_the_seed(self, patch: pytest.MonkeyPatch) -> None:
        patch.setattr(os, "urandom", self._random.randbytes)
        patch.setattr(cluster_keys, "_log", self._world.trace.logger("KEYS"))

    def begin(self, server: Server) -> None:
        """For a process that has started. Its operator may have rotated its key before."""
        assert server.loop is not None
        assert server.node is not None
        file = self._files.setdefault(server.node.incarnation.hex(), [])
        if not file or self._random.random() < 0.5:
            file.insert(0, self._random.randbytes(KEY_BYTES))
        registry = cast(Registry, server.duties)
        sharing = KeySharing(registry, Keyring(file))
        server.loop.create_task(sharing.run(lambda: True))
        server.loop.create_task(self._seal(registry, sharing))

    async def _seal(self, registry: Registry, sharing: KeySharing) -> None:
        while True:
            await asyncio.sleep(_SEALS_EVERY)
            keys = registry.state.access.cluster_keys
            for holder in keys.holders:
                for id, _ in holder.copies:
                    self._given.setdefault(id, set()).add(holder.public_key)
            if keys.current in self._sealed:
                continue
            try:
                id = sharing.sealing().current
            except ApiError:
                continue  # as a client does after a 503
            self._sealed.add(id)
            view = registry.cluster()
            self._world.trace.note(view.name, "seals", key=id)
            files = [self._files.get(server.incarnation, ()) for server in view.servers if server.voter]
            if sum(id in opened(keys, Keyring(file)) for file in files) < majority(len(files)):
                self._world.violated("shared keys", f"{view.name} seals under key {id}, which no majority opens")

    async def judge_at_peace(self) -> None:
        until = self._world.scheduler.now + _SETTLES_WITHIN
        while (flaw := self._flaw()) is not None:
            if self._world.scheduler.now >= until:
                self._world.violated("shared keys", flaw)
                return
            await asyncio.sleep(1.0)

    def _flaw(self) -> str | None:
        leader = self._world.leader()
        if leader is None or leader.duties is None:
            return "nobody leads"
        keys, servers = leader.duties.state.access.cluster_keys, leader.duties.cluster().servers
        if keys.current not in self._sealed:
            return "nobody can seal"
        for server in servers:
            newest = Keyring(self._files.get(server.incarnation, [])[:1])
            if lacking := self._sealed - opened(keys, newest).keys():
                return f"{server.name} can't open the keys {sorted(lacking)}"
        if len(self._given[keys.current]) > len(servers):
            return f"a former holder knows the current key {keys.current}"
        return None
