"""Keys that all members share, though each was given only its own (`encryption_key_file`). They seal tokens' secrets.

A member derives an X25519 key pair from its own key, and writes the public half to the log. The state has a copy of
every cluster key for each of these public keys, so neither a backup nor a disk reveals one. Any member that can open a
key adds the missing copies. When a member leaves or changes its own key, its copies go and a new cluster key seals.

A holder's name includes its member's disk. A restored backup or a replaced member may have the same names as the
present members, and those holders must get no new key.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Collection

import structlog
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from msgspec.structs import replace

from cluster.storage.records import NONCE_BYTES
from cluster.storage.sealing import KEY_BYTES, Keyring, key_id_of, key_name
from volstore.common.quorum import majority
from volstore.core.acl.commands import PutClusterKeys
from volstore.core.acl.rows import ClusterKeys, KeyHolder
from volstore.core.store.errors import ApiError
from volstore.http.server.registry import Registry, ServerView

LOOK_EVERY = 0.2
"""Seconds between two looks for changes of the keys or the members."""
_DEADLINE, _RETRY_AFTER = 10.0, 1.0
_PUBLIC_BYTES = 32

_log = structlog.get_logger("volstore.encryption")


def opened(keys: ClusterKeys, own: Keyring) -> dict[int, bytes]:
    """The cluster keys that any of the `own` keys opens, by ID. After a restore they may be another member's."""
    found: dict[int, bytes] = {}
    for holder in keys.holders:
        for private in (_private(own, key_id, holder.name) for key_id in own.ids):
            if _public(private) == holder.public_key:
                found |= {id: key for id, copy in holder.copies if (key := _open(id, copy, private))}
    return found


def next_change(keys: ClusterKeys, own: Keyring, name: str, members: Collection[str]) -> PutClusterKeys | None:
    """The command that the member `name` must propose, if any. It removes no copy of a key that it can't pass on."""
    if name not in members:
        return None
    known, public_key = opened(keys, own), _public(_private(own, own.current, name))
    present = {holder.name: holder for holder in keys.holders if holder.name in members}
    present[name] = next((one for one in keys.holders if one.public_key == public_key), KeyHolder(name, public_key))
    former = [holder for holder in keys.holders if present.get(holder.name) != holder]
    current = keys.current
    if current not in known or any(current in dict(holder.copies) for holder in former):
        key = os.urandom(KEY_BYTES)
        current = key_id_of(key)
        known[current] = key
    holders = (
        *(holder for holder in former if dict(holder.copies).keys() - known.keys()),
        *(_with_copies(holder, known) for _, holder in sorted(present.items())),
    )
    return None if holders == keys.holders else PutClusterKeys(holders, current, keys.modify_index)


class KeySharing:
    """One member's part; a `backup.token_secrets.SharedKeys`. `own`: the keys of its files."""

    def __init__(self, registry: Registry, own: Keyring) -> None:
        self._registry = registry
        self._own = own
        self._ring = Keyring()
        self._opened: object = None
        """The inputs from which `_ring` was made."""
        self._problem = ""

    def opening(self) -> Keyring:
        keys = self._registry.state.access.cluster_keys
        if (keys, self._own.ids) != self._opened:
            known = opened(keys, self._own)
            self._ring = Keyring([known[id] for id in sorted(known, key=lambda id: id != keys.current)])
            self._opened = keys, self._own.ids
        return self._ring

    def sealing(self) -> Keyring:
        """Raises ApiError 503 until a majority has the key: a secret must survive whatever its token survives."""
        keys, ring = self._registry.state.access.cluster_keys, self.opening()
        voters = {_holder_name(server) for server in self._registry.cluster().servers if server.voter}
        holding = {holder.name for holder in keys.holders if keys.current in dict(holder.copies)}
        if ring.current != keys.current or len(voters & holding) < majority(len(voters)):
            why = self._problem or "most of them need acl_readable_secrets and encryption_key_file"
            raise ApiError(503, f"the members share no key for tokens' secrets yet: {why}", retry_after=1)
        return ring

    async def run(self, wanted: Callable[[], bool]) -> None:
        """Take part whenever that is `wanted`, until cancelled."""
        settled: object = None
        while True:
            if wanted() and (seen := self._seen()) != settled:
                try:
                    settled = None if await self.step() else seen
                    self._problem = ""
                except (ApiError, ValueError) as error:  # ValueError: a restored backup has a forged public key
                    problem = str(error)
                    if problem != self._problem:
                        _log.warning("cluster_key_not_shared", reason=problem)
                    self._problem = problem
                    await asyncio.sleep(_RETRY_AFTER)
            await asyncio.sleep(LOOK_EVERY)

    async def step(self) -> bool:
        """Propose the next change, and return whether there was one. Another member's may win. Raises ApiError."""
        registry, deadline = self._registry, asyncio.get_running_loop().time() + _DEADLINE
        await registry.barrier(stale=False, deadline=deadline)
        members = self._members()
        name = members.get(registry.cluster().name, "")
        change = next_change(registry.state.access.cluster_keys, self._own, name, members.values())
        if change is not None:
            await registry.submit(change, deadline)
        return change is not None

    def _seen(self) -> object:
        return self._registry.state.access.cluster_keys, self._members(), self._own.current, self._own.ids

    def _members(self) -> dict[str, str]:
        return {server.name: _holder_name(server) for server in self._registry.cluster().servers}


def _holder_name(server: ServerView) -> str:
    return f"{server.name}/{server.incarnation}"


def _with_copies(holder: KeyHolder, known: dict[int, bytes]) -> KeyHolder:
    missing = sorted(known.keys() - dict(holder.copies).keys())
    return replace(holder, copies=(*holder.copies, *((id, _copy(known[id], holder.public_key)) for id in missing)))


def _private(own: Keyring, key_id: int, name: str) -> X25519PrivateKey:
    """With the name, so that members with one key file are different holders."""
    return X25519PrivateKey.from_private_bytes(own.derived(key_id, b"key holder\0" + name.encode()))


def _public(private: X25519PrivateKey) -> bytes:
    return private.public_key().public_bytes_raw()


def _copy(key: bytes, public_key: bytes) -> bytes:
    """ECIES: an ephemeral public key, a nonce, and `key` under HKDF of the agreed secret and both public keys."""
    ephemeral = X25519PrivateKey.from_private_bytes(os.urandom(KEY_BYTES))
    agreed, sender = Keyring([ephemeral.exchange(X25519PublicKey.from_public_bytes(public_key))]), _public(ephemeral)
    return sender + b"".join(agreed.seal(agreed.current, sender + public_key, key, b""))


def _open(id: int, copy: bytes, private: X25519PrivateKey) -> bytes | None:
    """None if it is no copy of that key: a backup was changed. The key counts as unknown then, and a new one seals."""
    sender, rest = copy[:_PUBLIC_BYTES], copy[_PUBLIC_BYTES:]
    try:
        agreed = Keyring([private.exchange(X25519PublicKey.from_public_bytes(sender))])
        key = agreed.open(agreed.current, sender + _public(private), rest[:NONCE_BYTES], rest[NONCE_BYTES:], b"")
    except ValueError:
        key = b""
    if len(key) == KEY_BYTES and key_id_of(key) == id:
        return key
    _log.warning("cluster_key_damaged", key=key_name(id))
    return None
