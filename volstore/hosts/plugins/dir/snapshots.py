"""The snapshots below the plugin's directory: `.snapshot-ID/` holds a copy of a volume, and a note about it."""

from pathlib import Path

import msgspec

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir import files
from volstore.hosts.plugins.dir.room import Room
from volstore.hosts.plugins.dir.volumes import ID, Content, ids_for

_PREFIX = ".snapshot-"
_DATA, _NOTE = "data", "note.json"


class Snapshot(msgspec.Struct, frozen=True):
    """`size` is the capacity that its volume had, and `created` is in nanoseconds since 1970. A snapshot is
    `inconsistent` if files changed while they were copied."""

    id: str
    volume_id: str
    size: int
    created: int
    inconsistent: bool = False


class Snapshots:
    """Snapshots by ID. They outlive their volumes."""

    def __init__(self, root: Path, room: Room) -> None:
        self._root, self._room = root.resolve(), room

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
        return Content(self._path(id) / _DATA, found.size, found.inconsistent)

    async def create(self, id: str, volume_id: str, content: Content) -> Snapshot:
        async with files.making(self._path(id)) as new:
            new.mkdir(mode=0o700)
            copied = await content.copy(new / _DATA, self._room)
            snapshot = Snapshot(id, volume_id, content.size, copied.began, copied.inconsistent)
            files.write(new / _NOTE, msgspec.json.encode(snapshot))
        return snapshot

    async def discard_unfinished(self, id: str) -> None:
        await files.discard_unfinished(self._path(id))

    async def delete(self, id: str) -> None:
        if ID.fullmatch(id):
            await files.remove(self._path(id))

    def all(self) -> list[Snapshot]:
        """All snapshots, in the order of their IDs."""
        return [found for id in self.paths() if (found := self.get(id)) is not None]

    def paths(self) -> dict[str, Path]:
        """The directories of all snapshots by their IDs, in that order."""
        found = sorted(path for path in self._root.iterdir() if path.name.startswith(_PREFIX))
        return {path.name.removeprefix(_PREFIX): path for path in found}

    def _path(self, id: str) -> Path:
        return self._root / f"{_PREFIX}{id}"


def snapshot_id(name: str) -> str:
    """The ID of the snapshot with this name. Raises Refusal."""
    return ids_for(name)[0]
