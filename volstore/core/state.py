"""The registry's state: typed tables of frozen rows, with their changes and snapshots.

All replicated data is here. Rows change only through the put and remove methods, which also update indexes, digest,
departures and events. Only `fsm.py` and its appliers call them.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable, Sequence
from hashlib import blake2b

from volstore.core import departures, snapshot
from volstore.core.events import (
    AllocationChanged,
    Event,
    NamespacesChanged,
    NodeChanged,
    PluginChanged,
    PoolChanged,
    Restored,
    VolumeChanged,
)
from volstore.core.logtime import MAX_STEP
from volstore.core.model import (
    DEFAULT_NAMESPACE,
    Allocation,
    Namespace,
    Node,
    Plugin,
    Volume,
)
from volstore.core.nodes.rows import NodePool
from volstore.core.nodes.tables import Draining
from volstore.core.state_reads import StateReads


class State(StateReads):
    """The whole state. `StateReads` describes its fields."""

    def __init__(self) -> None:
        super().__init__()
        self.successor: State | None = None
        """The state that replaces this one, set by a restore."""

    # Changes. `index` is already that of the present command.

    def advance(self, time: int) -> None:
        """Begin the next command, stamped with `time` (nanoseconds since 1970)."""
        self.index += 1
        if self.timers.measured:
            self.stamp = time
        else:
            self.stamp = self.log_time = max(self.log_time, time)

    @property
    def counted_from(self) -> int:
        """The start, in log time, of a period that begins now and must not end too early (logtime.py)."""
        return self.log_time + MAX_STEP if self.timers.measured else self.log_time

    def take_events(self) -> list[Event]:
        """The events since the last call. Call it regularly: the list grows."""
        events = self._events.copy()
        self._events.clear()
        return events

    def put_volume(self, volume: Volume, changed: Collection[str] | None = None, *, noted: bool = False) -> None:
        """Add or replace; its `touch_index` must be the present index. `changed`: the only allocations whose claims
        differ; None: any may. `noted`: `volume_left` was already called for the nodes that it left.
        """
        old = self._volumes.put(volume, self.index, changed, noted=noted)
        self.recorder.volume(self, old, volume, changed)
        self._events.append(VolumeChanged(old, volume, changed))

    def add_volumes(self, volumes: Sequence[Volume]) -> None:
        """As `put_volume` for each, but faster. They must be new, and have no claims."""
        self._volumes.add(volumes, self.index)
        self.recorder.added(self, volumes)
        self._events += [VolumeChanged(None, volume) for volume in volumes]

    def volume_left(self, volume: Volume, nodes: Iterable[str]) -> None:
        """The volume is no longer claimed on these nodes."""
        self._volumes.left(volume, nodes, self.index)

    def remove_volume(self, namespace: str, id: str) -> None:
        removed = self._volumes.remove(namespace, id, self.index)
        self.recorder.volume(self, removed, None, None)
        self._events.append(VolumeChanged(removed, None))

    def put_plugin(self, plugin: Plugin) -> None:
        old = self._plugins.put(plugin)
        if old is not None and old.present and not plugin.present:
            self.departures.record(self.index, departures.PLUGIN, plugin.id)
        self.recorder.plugin(self, old, plugin)
        self._events.append(PluginChanged(old, plugin))

    def remove_plugin(self, id: str) -> None:
        """Remove the row. There is no event if the plugin was already gone for the API."""
        old = self._plugins.remove(id)
        self.recorder.plugin(self, old, None)
        if old.present:
            self.departures.record(self.index, departures.PLUGIN, id)
            self._events.append(PluginChanged(old, None))

    @property
    def draining(self) -> Draining:
        return self._volumes.draining

    def put_node(self, node: Node, *, heard: bool = True) -> None:
        """Add or replace; its `modify_index` must be the present index. `plugins.py` updates its plugins' rows.
        `heard`: as in NodeChanged.
        """
        old = self._nodes.put(node)
        self.access.follow_node(old, node)
        self._events.append(NodeChanged(old, node, heard))

    def remove_node(self, id: str) -> None:
        old = self._nodes.remove(id, self.index)
        self.access.follow_node(old, None)
        self.timers.node_up(id)
        self._events.append(NodeChanged(old, None))

    def put_namespace(self, namespace: Namespace) -> None:
        """Add or replace; its `modify_index` must be the present index."""
        self.note(NamespacesChanged(self._namespaces.put(namespace), namespace))

    def remove_namespace(self, name: str) -> None:
        removed = self._namespaces.remove(name)
        self.departures.record(self.index, departures.NAMESPACE, name)
        self.note(NamespacesChanged(removed))

    def put_pool(self, pool: NodePool) -> None:
        """Add or replace; its `modify_index` must be the present index."""
        self.note(PoolChanged(self.pools.table.put(pool), pool))

    def remove_pool(self, name: str) -> None:
        removed = self.pools.table.remove(name)
        self.departures.record(self.index, departures.POOL, name)
        self.note(PoolChanged(removed, None))

    def put_allocation(self, allocation: Allocation) -> None:
        """Add or replace; its `modify_index` must be the present index. `claims.py` updates the volumes that show
        it."""
        old = self._allocations.put(allocation, self.index)
        self.host_volumes.follow_allocation(old, allocation)
        self._events.append(AllocationChanged(old, allocation))

    def remove_allocation(self, id: str) -> None:
        old = self._allocations.remove(id, self.index)
        self.host_volumes.follow_allocation(old, None)
        self._events.append(AllocationChanged(old, None))

    # Snapshots.

    def digest(self) -> bytes:
        """16 bytes that differ when states differ; O(1)."""
        digest = blake2b(digest_size=16, person=b"volstore state")
        for number in (self.index, self.log_time, self.departures.floor, self.restored_at):
            digest.update(number.to_bytes(16, "big", signed=True))
        for table in self._tables():
            digest.update(table.sum.to_bytes(16, "big"))
        if self.level > 1:  # tables of later levels are included only once they are used (levels.py)
            digest.update(bytes([self.level]))
        return digest.digest()

    def capture(self) -> snapshot.Captured:
        """Capture the present state. Copies one reference per row."""
        tables = self._tables()
        return snapshot.Captured(
            snapshot.Header(
                self.index,
                self.log_time,
                self.departures.floor,
                tuple((table.name, len(table)) for table in tables),
                self.restored_at,
            ),
            tuple(tuple(table.frames.values()) for table in tables),
            self.digest(),
            self.level,
        )

    @classmethod
    def restored(cls, chunks: Iterable[bytes]) -> State:
        """Load a state from the chunks of `Captured.chunks`. Raises ValueError on anything else."""
        loading = cls.loading(snapshot.Reader(chunks))
        while True:
            try:
                next(loading)
            except StopIteration as end:
                state: State = end.value
                return state

    @classmethod
    def loading(cls, reader: snapshot.Reader) -> Loading:
        """As `restored`, but yields after each row, so that the caller can do other work."""
        header = reader.header
        state = cls()
        state.index, state.log_time = header.index, header.log_time
        state.departures.floor = header.departures_floor
        state.restored_at = state.attachments.restored_at = header.restored_at
        state.attachments.moved_floor = header.index
        state.level = reader.level
        state._namespaces.remove(DEFAULT_NAMESPACE)
        names = [name for name, _ in header.tables]
        timers, history, bounds = state.timers.table.name, state.recorder.table.name, state.recorder.bounds.name
        loaders = {
            "namespaces": state._namespaces.load,
            "nodes": state._load_node,
            "plugins": state._plugins.load,
            "volumes": state._volumes.load,
            "allocations": state._load_allocation,
            "departures": state.departures.load,
            "outcomes": state.outcomes.load,
            "staged": state.staging.load,
            **({timers: state.timers.load} if timers in names else {}),
            **state.access.loaders(names),
            **state.attachments.loaders(names),
            **(state.pools.loaders() if state.pools.table.name in names else {}),
            **(state.host_volumes.loaders() if state.host_volumes.volumes.name in names else {}),
            **({history: state.recorder.table.load} if history in names else {}),
            **({bounds: state.recorder.bounds.load} if bounds in names else {}),
        }
        if names != list(loaders):
            raise ValueError(
                f"the snapshot holds the tables {', '.join(names)}; this version of volstore knows {', '.join(loaders)}"
            )
        for name, count in header.tables:
            load = loaders[name]
            for encoded in reader.rows(count):
                load(encoded)
                yield
        state.recorder.follow_bounds()
        if reader.finish() != state.digest():
            raise ValueError("the snapshot is damaged: its content isn't what its digest says")
        return state

    def put_on(self, backup: State, *, foreign: bool) -> None:
        """Replace this state by `backup`, at an index above both of theirs, and wake all blocking queries.
        `foreign`: it is another cluster's, so our history and our log time say nothing about it."""
        if foreign or self.index < backup.index:  # otherwise this state has all of the backup, and later changes
            self.recorder.table = backup.recorder.table
            self.recorder.follow_bounds()
        backup.recorder = self.recorder
        backup.index = self.index = max(self.index, backup.index + 1)
        if not (foreign and backup.timers.measured):
            backup.log_time = max(self.log_time, backup.log_time)
        if self.timers.measured and not backup.timers.measured:
            backup.timers.begin(backup.log_time, self.stamp)
        backup.restored_at = backup.index
        backup.attachments.restored(backup.index)
        backup.level = max(self.level, backup.level)
        backup.stamp = self.stamp
        backup.recorder.restored(backup)
        backup.staging.clear()
        backup._events.append(Restored())
        self.successor = backup

    def _load_allocation(self, encoded: bytes) -> None:
        self.host_volumes.follow_allocation(None, self._allocations.load(encoded))

    def _load_node(self, encoded: bytes) -> None:
        self.access.follow_node(None, self._nodes.load(encoded))


Loading = Generator[None, None, State]
"""A generator that loads a state and returns it at the end."""
