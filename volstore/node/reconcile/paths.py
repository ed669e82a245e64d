"""The paths for drivers: below one base, and made of hashes.

One measured driver deletes the volume's data when told to unmount a path with a space in it; so paths never contain
text from users. With the default base they have at most 60 bytes (CSI: drivers must take 128).
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

BASE = "/var/lib/volstore/csi"
_PLAIN = re.compile(r"/[A-Za-z0-9._/-]+")
_LONGEST_BASE = 64
_HEX = 16
"""Digits of a hash in a path."""
TARGET = "m"
NAMELESS = "#"
"""With the hash from a target's path, it stands for an unknown allocation. No real ID has this character."""
_NAMELESS_ITEM = re.compile(f"{NAMELESS}[0-9a-f]{{{_HEX}}}")


class VolumeKey(NamedTuple):
    """The identity of a physical volume. Two volumes of the registry may have the same one."""

    plugin_id: str
    external_id: str

    @property
    def hash(self) -> str:
        return _hash(f"{self.plugin_id}\0{self.external_id}")


@lru_cache(maxsize=8192)  # each look at a volume makes its paths
def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_HEX]


class Paths:
    """The layout below `base`: `s/VOLUME` for staging, `p/VOLUME/ALLOCATION/m` for targets."""

    def __init__(self, base: str = BASE) -> None:
        """Raises ValueError for a base that could cause errors in drivers."""
        if not _PLAIN.fullmatch(base) or base.endswith("/") or "//" in base or {".", ".."} & set(base.split("/")):
            raise ValueError(f"{base!r} can't be the base of mounts: an absolute path of A-Z a-z 0-9 . _ / - is needed")
        if len(base) > _LONGEST_BASE:
            raise ValueError(f"{base!r} is too long for the base of mounts: at most {_LONGEST_BASE} bytes")
        self.base = base

    def staging(self, key: VolumeKey) -> str:
        return f"{self.base}/s/{key.hash}"

    def volume(self, key: VolumeKey) -> str:
        return f"{self.base}/p/{key.hash}"

    def target(self, key: VolumeKey, allocation_id: str) -> str:
        name = allocation_id[1:] if _NAMELESS_ITEM.fullmatch(allocation_id) else _hash(allocation_id)
        return f"{self.volume(key)}/{name}/{TARGET}"

    def nameless(self, key: VolumeKey, points: Iterable[str]) -> list[str]:
        """The items for those mount points that are targets of the volume."""
        items = {point: NAMELESS + point.split("/")[-2] for point in points}
        return [item for point, item in items.items() if self.target(key, item) == point]
