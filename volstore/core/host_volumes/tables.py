"""The tables of host volumes and task groups' claims, with their indexes."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from volstore.core.events import Event, GroupClaimChanged, HostVolumeChanged
from volstore.core.host_volumes.rows import GroupClaim, HostVolume
from volstore.core.model import Allocation
from volstore.core.store import tombstones
from volstore.core.store.tables import Sizes, Table
from volstore.core.store.tombstones import Tombstones
from volstore.core.volumes.queries import Keys


class HostVolumes:
    """Empty, and absent from the state's bytes, until there is a host volume. `note` gets events."""

    __slots__ = (
        "_by_node",
        "_claims_of",
        "_claims_touched",
        "_departures",
        "_keys",
        "_note",
        "_touched",
        "_users",
        "claim_sizes",
        "claims",
        "sizes",
        "volumes",
    )

    def __init__(self, left: Tombstones, note: Callable[[Event], None]) -> None:
        self.sizes, self.claim_sizes = Sizes(), Sizes()
        self.volumes: Table[str, HostVolume] = Table("host_volumes", HostVolume, lambda row: row.id, sizes=self.sizes)
        self.claims: Table[str, GroupClaim] = Table(
            "group_claims", GroupClaim, lambda row: row.id, sizes=self.claim_sizes
        )
        self._keys = Keys()
        self._touched = self._claims_touched = 0
        self._by_node: dict[str, dict[str, str]] = {}
        """Volume IDs by name, by node."""
        self._claims_of: dict[str, set[str]] = {}
        self._users: dict[str, set[str]] = {}
        """Running allocations by the IDs of the volumes that they claim to use, known or not."""
        self._departures = left
        self._note = note

    # Reads.

    def get(self, id: str) -> HostVolume | None:
        return self.volumes.get(id)

    def all(self) -> list[HostVolume]:
        """All volumes, by namespace and ID."""
        return sorted(self.volumes, key=lambda row: (row.namespace, row.id))

    def ids(self, namespace: str | None, prefix: str) -> Iterator[str]:
        """The IDs with this prefix, by namespace (None: of all) and ID."""
        names = self._keys.namespaces() if namespace is None else [namespace]
        return (id for name in names for _, id in self._keys.span(name, prefix))

    def on_node(self, node_id: str) -> list[HostVolume]:
        """A node's volumes, by name."""
        return [self.volumes.rows[id] for _, id in sorted(self._by_node.get(node_id, {}).items())]

    def count_on(self, node_id: str) -> int:
        return len(self._by_node.get(node_id, ()))

    def named(self, node_id: str, name: str) -> HostVolume | None:
        """The node's volume of this name. Names are unique on a node, across namespaces."""
        id = self._by_node.get(node_id, {}).get(name)
        return None if id is None else self.volumes.rows[id]

    def used_by(self, id: str) -> list[str]:
        """The IDs of the allocations that use a volume, in order."""
        return sorted(self._users.get(id, ()))

    def moved_since(self, id: str, index: int) -> bool:
        row = self.volumes.get(id)
        return (self._departures.last(tombstones.HOST_VOLUME, id) if row is None else row.modify_index) > index

    def list_moved_since(self, index: int) -> bool:
        return max(self._departures.last_of(tombstones.HOST_VOLUME), self._touched) > index

    def claims_moved_since(self, index: int) -> bool:
        return max(self._departures.last_of(tombstones.GROUP_CLAIM), self._claims_touched) > index

    # Changes. Rows carry the present index as their `modify_index`.

    def put(self, row: HostVolume) -> None:
        old = self.volumes.put(row)
        self._index(old, row)
        self._note(HostVolumeChanged(old, row))

    def remove(self, id: str, index: int) -> None:
        """Remove the volume and the claims on it."""
        old = self.volumes.remove(id)
        self._index(old, None)
        self._departures.record(index, tombstones.HOST_VOLUME, id)
        self._note(HostVolumeChanged(old, None))
        for claim in sorted(self._claims_of.get(id, ())):
            self.remove_claim(claim, index)

    def put_claim(self, row: GroupClaim) -> None:
        old = self.claims.put(row)
        self._index_claim(row)
        self._note(GroupClaimChanged(old, row))

    def remove_claim(self, id: str, index: int) -> None:
        old = self.claims.remove(id)
        claims = self._claims_of[old.volume_id]
        claims.discard(id)
        if not claims:
            del self._claims_of[old.volume_id]
        self._departures.record(index, tombstones.GROUP_CLAIM, id)
        self._note(GroupClaimChanged(old, None))

    def follow_allocation(self, old: Allocation | None, new: Allocation | None) -> None:
        """Update the users of volumes. Most allocations use none."""
        before, after = volume_ids(old), volume_ids(new)
        for id in before:
            users = self._users.get(id, set())
            if old is not None:
                users.discard(old.id)
            if not users:
                self._users.pop(id, None)
        for id in after:
            if new is not None:
                self._users.setdefault(id, set()).add(new.id)

    def _index(self, old: HostVolume | None, new: HostVolume | None) -> None:
        if old is not None:
            names = self._by_node[old.node_id]
            del names[old.name]
            self._keys.remove((old.namespace, old.id))
            if not names:
                del self._by_node[old.node_id]
        if new is not None:
            self._by_node.setdefault(new.node_id, {})[new.name] = new.id
            self._keys.ids(new.namespace).add(new.id)
            self._touched = max(self._touched, new.modify_index)

    # Snapshots.

    def tables(self) -> Iterator[Table[str, HostVolume] | Table[str, GroupClaim]]:
        """The tables; none before they are part of the state."""
        if self.volumes.rows:
            yield from (self.volumes, self.claims)

    def loaders(self) -> dict[str, Callable[[bytes], object]]:
        return {self.volumes.name: self._load, self.claims.name: self._load_claim}

    def _load(self, encoded: bytes) -> None:
        self._index(None, self.volumes.load(encoded))

    def _load_claim(self, encoded: bytes) -> None:
        self._index_claim(self.claims.load(encoded))

    def _index_claim(self, row: GroupClaim) -> None:
        self._claims_touched = max(self._claims_touched, row.modify_index)
        self._claims_of.setdefault(row.volume_id, set()).add(row.id)


def volume_ids(allocation: Allocation | None) -> tuple[str, ...]:
    """The host volumes that a running allocation claims to use."""
    if allocation is None or allocation.terminal:
        return ()
    found = allocation.stub.get("HostVolumeIDs")
    return tuple(id for id in found if isinstance(id, str)) if isinstance(found, list) else ()
