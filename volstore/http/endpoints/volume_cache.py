"""Caches the JSON of single volumes until the volume's row or its plugin's changes."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from volstore.core.acl.callers import READ_JOB, Rights, sees_allocation
from volstore.core.model import Allocation, Key, Plugin, Volume
from volstore.core.state import State
from volstore.http.endpoints.crowded_volumes import weight_of_claims
from volstore.http.endpoints.large_views import AT_ONCE_BYTES
from volstore.http.endpoints.views import encode
from volstore.http.endpoints.volume_views import volume_view

VIEW_BYTES = 32 * 1024 * 1024


class _Kept(NamedTuple):
    """`json` shows the allocations of all `namespaces`, for callers that may read all of them."""

    volume: Volume
    plugin: Plugin | None
    json: bytes
    namespaces: tuple[str, ...]


class VolumeRenderer:
    """JSON of volumes by key, valid only for the rows from which it was made; at most VIEW_BYTES. A full cache accepts
    nothing new until it had as many misses as it has entries; then it is emptied. Otherwise a client that reads more
    volumes in turn than fit would always evict the next ones.
    """

    def __init__(self) -> None:
        self._bytes = 0
        self._missed = 0
        self._kept: dict[Key, _Kept] = {}

    def view(self, state: State, volume: Volume, rights: Rights) -> bytes | None:
        """The volume's JSON for a caller with these rights. It is cached if the caller sees everything. None: it
        is too much for one turn (crowded_volumes.py)."""
        plugin = state.plugin_row(volume.plugin_id)
        key = volume.namespace, volume.id
        kept = self._kept.get(key)
        if kept is None or kept.volume is not volume or kept.plugin is not plugin:
            if volume.in_use and weight_of_claims(state, volume) > AT_ONCE_BYTES:
                return None
            namespaces: set[str] = set()

            def everything(allocation: Allocation) -> bool:
                namespaces.add(allocation.namespace)
                return True

            json = encode(volume_view(state, volume, plugin, everything))
            kept = _Kept(volume, plugin, json, tuple(namespaces))
            self._keep(key, kept)
            self._prune(state)
        if rights.acl.management or all(rights.acl.allows_one(READ_JOB, name) for name in kept.namespaces):
            return kept.json
        return encode(volume_view(state, volume, plugin, partial(sees_allocation, state, rights)))

    def _keep(self, key: Key, kept: _Kept) -> None:
        self._drop(key)
        if self._bytes + len(kept.json) > VIEW_BYTES:
            self._missed += 1
            if self._missed <= len(self._kept):
                return
            self._kept.clear()
            self._bytes = self._missed = 0
        self._kept[key] = kept
        self._bytes += len(kept.json)

    def _prune(self, state: State) -> None:
        """Drop removed volumes once they outnumber the existing ones."""
        if len(self._kept) > 2 * state.volume_count() + 1024:
            for key in [key for key, kept in self._kept.items() if state.volume(*key) is not kept.volume]:
                self._drop(key)

    def _drop(self, key: Key) -> None:
        kept = self._kept.pop(key, None)
        if kept is not None:
            self._bytes -= len(kept.json)
