"""The tables of nodes and node pools, and an index of drained nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from volstore.core.model import Node
from volstore.core.nodes.instances import Instances
from volstore.core.nodes.rows import BUILT_IN_POOLS, DEFAULT_POOL, NodePool, ReportedNode
from volstore.core.store import tombstones
from volstore.core.store.tables import Ordered, Table, grown, with_prefix
from volstore.core.store.tombstones import Tombstones


class NodePools:
    """Empty, and absent from the state's bytes, until there is a pool besides the built-in ones."""

    __slots__ = ("_nodes", "table")

    def __init__(self) -> None:
        self.table: Table[str, NodePool] = Table("node_pools", NodePool, lambda row: row.name)
        self._nodes: dict[str, set[str]] = {}

    def get(self, name: str) -> NodePool | None:
        return BUILT_IN_POOLS.get(name) or self.table.get(name)

    def all(self, prefix: str = "") -> list[NodePool]:
        """All pools, by name."""
        pools = {**BUILT_IN_POOLS, **self.table.rows}
        return [pools[name] for name in sorted(pools) if name.startswith(prefix)]

    def node_ids(self, name: str) -> list[str]:
        """The nodes that report this pool, in order; none for ALL_NODES."""
        return sorted(self._nodes.get(name, ()))

    def has_nodes(self, name: str) -> bool:
        return name in self._nodes

    def follow(self, old: Node | None, new: Node | None) -> None:
        """Update the index from a node's report `old` to `new`."""
        before, after = _pool_of(old), _pool_of(new)
        if before == after:
            return
        if old is not None and before is not None:
            self._nodes[before].discard(old.id)
            if not self._nodes[before]:
                del self._nodes[before]
        if new is not None and after is not None:
            self._nodes.setdefault(after, set()).add(new.id)

    def tables(self) -> Iterator[Table[str, NodePool]]:
        """The table; none before it is part of the state."""
        if self.table.rows:
            yield self.table

    def loaders(self) -> dict[str, Callable[[bytes], object]]:
        return {self.table.name: self.table.load}


def _pool_of(node: Node | None) -> str | None:
    if node is None:
        return None
    return node.node_pool if isinstance(node, ReportedNode) else DEFAULT_POOL


class Draining:
    """Nodes with a drain, and those of them that lost a claim by the present command."""

    __slots__ = ("_ids", "left")

    def __init__(self) -> None:
        self._ids: dict[str, None] = {}
        self.left: dict[str, None] = {}

    def follow(self, node: Node | None, id: str) -> None:
        if isinstance(node, ReportedNode) and node.drain is not None:
            self._ids[id] = None
        elif self._ids:
            self._ids.pop(id, None)

    def volume_left(self, nodes: Iterable[str]) -> None:
        if self._ids:
            self.left.update(dict.fromkeys(id for id in nodes if id in self._ids))


class Nodes:
    """Nodes by ID, with the indexes that follow from their reports: plugin instances, pools, drains. Removed nodes are
    recorded in `departures`.
    """

    __slots__ = ("_departures", "_draining", "_ids", "_touched", "instances", "pools", "table")

    def __init__(self, left: Tombstones, draining: Draining) -> None:
        self.table: Table[str, Node] = Table("nodes", Node, lambda row: row.id, grown(Node, ReportedNode))
        self.instances = Instances()
        self.pools = NodePools()
        self._ids: Ordered[str] = Ordered()
        self._touched = 0
        self._departures = left
        self._draining = draining

    def put(self, node: Node) -> Node | None:
        """Add or replace a row. Returns the previous row."""
        old = self.table.put(node)
        self._follow(old, node)
        self._touched = node.modify_index
        return old

    def remove(self, id: str, index: int) -> Node:
        """Remove the row, at FSM index `index`."""
        old = self.table.remove(id)
        self._ids.remove(id)
        self._draining.follow(None, id)
        self.pools.follow(old, None)
        self.instances.replace(old, None)
        self._departures.record(index, tombstones.NODE, id)
        return old

    def load(self, encoded: bytes) -> Node:
        """Add a row of a snapshot, and return it."""
        node = self.table.load(encoded)
        self._follow(None, node)
        self._touched = max(self._touched, node.modify_index)
        return node

    def _follow(self, old: Node | None, new: Node) -> None:
        if old is None:
            self._ids.add(new.id)
        self._draining.follow(new, new.id)
        self.pools.follow(old, new)
        self.instances.replace(old, new)

    def matching(self, prefix: str) -> Iterator[Node]:
        """The nodes whose ID starts with `prefix`, by ID."""
        return map(self.table.rows.__getitem__, with_prefix(self._ids, prefix))

    def moved_since(self, id: str, index: int) -> bool:
        node = self.table.get(id)
        if node is not None:
            return node.modify_index > index
        return self._departures.last(tombstones.NODE, id) > index

    def list_moved_since(self, prefix: str, index: int) -> bool:
        if self._departures.floor > index:
            return True
        if max(self._touched, self._departures.last_of(tombstones.NODE)) <= index:
            return False
        return any(node.modify_index > index for node in self.matching(prefix)) or any(
            gone.kind == tombstones.NODE and gone.id.startswith(prefix) for gone in self._departures.since(index)
        )
