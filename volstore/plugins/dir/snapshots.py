"""The snapshots below the plugin's directory: `.snapshot-ID/` holds a copy of a volume, and a note about it."""

from __future__ import annotations

import time
from pathlib import Path

import msgspec

from volstore.csi.serving import Refusal
from volstore.plugins.dir import files
from volstore.plugins.dir.volumes import ID, Content, ids_for

_PREFIX = ".snapshot-"
_DATA, _NOTE = "data", "note.json"


class Snapshot(msgspec.Struct, frozen=True):
    """`size` is the capacity that its volume had, and `created` is in nanoseconds since 1970."""

    id: str
    volume_id: str
    size: int
    created: int


class Snapshots:
    """Snapshots by ID. They outlive their volumes."""

    def __init__(self, root: Path) -> None:
        self._root = root.resolve()

    def get(self, id: str) -> Snapshot | None:
        if not ID.fullmatch(id):
            return None
        try:
            return msgspec.json.decode((self._path(id) / _NOTE).read_bytes(), type=Snapshot)
        except FileNotFoundError:
            return None

    def content(self, id: str) -> Content:
        """Raises Refusal NOT_FOUND."""
        found = self.get(id)
        if found is None:
            raise Refusal("NOT_FOUND", f"there is no snapshot {id!r}")
        return Content(self._path(id) / _DATA, found.size)

    async def create(self, id: str, volume_id: str, content: Content) -> Snapshot:
        snapshot = Snapshot(id, volume_id, content.size, time.time_ns())
        async with files.making(self._path(id)) as new:
            new.mkdir(mode=0o700)
            (new / _NOTE).write_bytes(msgspec.json.encode(snapshot))
            await content.copy(new / _DATA)
        return snapshot

    async def delete(self, id: str) -> None:
        if ID.fullmatch(id):
            await files.remove(self._path(id))

    def all(self) -> list[Snapshot]:
        """All snapshots, in the order of their IDs."""
        ids = sorted(path.name.removeprefix(_PREFIX) for path in self._root.glob(f"{_PREFIX}*"))
        return [found for id in ids if (found := self.get(id)) is not None]

    def _path(self, id: str) -> Path:
        return self._root / f"{_PREFIX}{id}"


def snapshot_id(name: str) -> str:
    """The ID of the snapshot with this name. Raises Refusal."""
    return ids_for(name)[0]
