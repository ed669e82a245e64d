"""Stores the newest pair of each replicated disk on this host, for servers that have lost the end of their log.

A frozen volume thaws only after its new pair is stored, so storing must work on a full file system. Each disk has a
file of two slots, which are overwritten in turn. A power cut can tear only the slot on which nobody has acted yet.
"""

from __future__ import annotations

import os
import zlib
from pathlib import Path

import msgspec
import structlog

from volstore.common.private_files import replace_private
from volstore.node.reconcile.paths import VolumeKey
from volstore.protocol.replicas import Pair

VERSION = 1
_SLOT = 8192

log = structlog.get_logger()


class _Version(msgspec.Struct):
    version: int


class _Stored(_Version):
    plugin_id: str
    external_id: str
    pair: Pair


class PairStore:
    """The constructor and the methods raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.pairs: dict[VolumeKey, Pair] = {}
        self._slots: dict[VolumeKey, int] = {}
        for path in directory.glob("*.pair"):
            self._load(path)

    def _load(self, path: Path) -> None:
        content = path.read_bytes()
        whole = {slot: stored for slot in (0, 1) if (stored := _decode(path, content[slot * _SLOT :][:_SLOT]))}
        if not whole:
            log.error("stored_pair_is_damaged", file=str(path))
            return
        slot, stored = max(whole.items(), key=lambda item: item[1].pair.epoch)
        key = VolumeKey(stored.plugin_id, stored.external_id)
        self.pairs[key], self._slots[key] = stored.pair, slot

    def store(self, key: VolumeKey, pair: Pair) -> None:
        if self.pairs.get(key) == pair:
            return
        text = msgspec.json.encode(_Stored(VERSION, key.plugin_id, key.external_id, pair))
        line, slot = (b"%08x %s" % (zlib.crc32(text), text)).ljust(_SLOT), 1 - self._slots.get(key, 1)
        if key in self._slots and self._path(key).exists():
            with self._path(key).open("r+b") as file:
                file.seek(slot * _SLOT)
                file.write(line)
                file.flush()
                os.fdatasync(file.fileno())
        else:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            replace_private(self._path(key), line * 2)
        self.pairs[key], self._slots[key] = pair, slot

    def remove(self, key: VolumeKey) -> None:
        self._path(key).unlink(missing_ok=True)
        del self.pairs[key], self._slots[key]

    def _path(self, key: VolumeKey) -> Path:
        return self._directory / f"{key.hash}.pair"


def _decode(path: Path, slot: bytes) -> _Stored | None:
    checksum, _, text = slot.rstrip().partition(b" ")
    if not text or checksum != b"%08x" % zlib.crc32(text):
        return None
    if msgspec.json.decode(text, type=_Version).version > VERSION:
        raise OSError(f"a newer release of volstore has written {path}: install that release again")
    return msgspec.json.decode(text, type=_Stored)
