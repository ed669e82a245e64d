"""The latest report of each plugin on each node about its storage, in one server's memory.

The servers share these reports as they share the figures of volumes (board.py). A report is no part of the state, and a
node repeats it every 20 seconds, so a fault needs no command to come or to go.
"""

from collections.abc import Callable

from volstore.registry.core.store.frozen import Frozen
from volstore.registry.health.storage.board import SharedBoard

CURRENT_SECONDS = 75.0
"""A report that is older has missed three rounds, and says nothing about the present."""
KEPT_SECONDS = 86_400.0
"""An outdated report is shown as such for this long, so that a dead host's storage doesn't vanish from the lists."""
_MOST_AT_ONCE = 8
"""A report may have a few megabytes, and a message between servers has at most 32."""
NEARLY_FULL = 0.8
"""Health warns from this share on, and fails from `FULL` in core/replicas/room.py."""
SPACE, INODES, POOL_METADATA, GROUP_METADATA = "space", "inodes", "pool-metadata", "group-metadata"

ReportKey = tuple[str, str]
"""The IDs of the plugin and of the node."""
Items = dict[str, tuple[int | None, int]]
"""The bytes and inodes of disks or snapshots, by their IDs at the plugin. The bytes are None until measured."""


class Limit(Frozen, frozen=True):
    """Something of which a storage can run out. `cure` is the plugin's advice on how to enlarge it."""

    kind: str
    used: int
    available: int
    cure: str = ""

    @property
    def fullness(self) -> float:
        """From 0 to 1."""
        return self.used / (self.used + self.available) if self.used else 0.0


class Contents(Frozen, frozen=True):
    """`disks` has every disk that the storage had when the registry was at the index `listed_after`, and still has. The
    index is 0 if the list is incomplete."""

    disks: Items
    snapshots: Items
    listed_after: int = 0


class Report(Frozen, frozen=True):
    """`shared_id` is empty for the storage of one host. `error` says why the plugin gave no answer; the report then has
    only the name and the ID, if an earlier answer gave them."""

    name: str = ""
    shared_id: str = ""
    limits: tuple[Limit, ...] = ()
    faults: tuple[str, ...] = ()
    contents: Contents | None = None
    error: str = ""


class StorageBoard(SharedBoard[ReportKey, Report]):
    def __init__(self, id: bytes) -> None:
        super().__init__(id, KEPT_SECONDS, _MOST_AT_ONCE)

    def disk_bytes(self, plugin_id: str, external_id: str, now: float) -> int | None:
        """The bytes that a disk took when it was last measured, mounted or not. None if it wasn't measured."""
        return self._bytes(plugin_id, lambda contents: contents.disks.get(external_id), now)

    def snapshot_bytes(self, plugin_id: str, snapshot_id: str, now: float) -> int | None:
        return self._bytes(plugin_id, lambda contents: contents.snapshots.get(snapshot_id), now)

    def _bytes(
        self, plugin_id: str, find: Callable[[Contents], tuple[int | None, int] | None], now: float
    ) -> int | None:
        for (plugin, _), (report, at, _) in reversed(self._figures.items()):
            is_listing = plugin == plugin_id and now - at < KEPT_SECONDS
            if is_listing and report.contents is not None and (item := find(report.contents)) is not None:
                return item[0]
        return None
