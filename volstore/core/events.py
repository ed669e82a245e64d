"""Events: the changes of an applied command, for blocking queries, streams and indexes."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from msgspec import Struct

from volstore.core.host_volumes.rows import GroupClaim, HostVolume
from volstore.core.model import Allocation, Namespace, Node, Plugin, Volume
from volstore.core.nodes.rows import NodePool

if TYPE_CHECKING:
    from volstore.core.acl.rows import AclPolicy, AclRole, AclToken, AuthMethod, BindingRule


class VolumeChanged(Struct, frozen=True, gc=False):
    """A volume was added (`old` None), changed, or removed (`new` None). `claimants`: the only allocations whose claims
    differ; None: any may. If it is empty, other fields differ.
    """

    old: Volume | None
    new: Volume | None
    claimants: Collection[str] | None = None


class PluginChanged(Struct, frozen=True):
    """A plugin's row changed. The plugin is gone if `new` is None or not `present` (its volumes still need the row).
    Its own answer changed. Those of its volumes changed only if `touch_index` moved or the row was removed.
    """

    old: Plugin | None
    new: Plugin | None


class NodeChanged(Struct, frozen=True):
    """A node was added, reported, changed its status, or was removed. Its plugins have events of their own. `heard`:
    the node itself reported; an operator's command is no sign of life.
    """

    old: Node | None
    new: Node | None
    heard: bool = True


class Restored(Struct, frozen=True):
    """A backup replaced everything."""


class LeaderNoted(Struct, frozen=True):
    """The leader (since `term`) or the members changed."""

    name: str
    term: int
    members: tuple[str, ...]


class AllocationChanged(Struct, frozen=True):
    """An allocation was added, reported again, or removed. The volumes that show it have events of their own."""

    old: Allocation | None
    new: Allocation | None


class NamespacesChanged(Struct, frozen=True):
    """A namespace was added, changed, or removed (`new` None)."""

    old: Namespace | None = None
    new: Namespace | None = None


class PoolChanged(Struct, frozen=True):
    """A node pool was added, changed, or removed."""

    old: NodePool | None
    new: NodePool | None


class HostVolumeChanged(Struct, frozen=True):
    """A host volume was added, changed, or removed."""

    old: HostVolume | None
    new: HostVolume | None


class GroupClaimChanged(Struct, frozen=True):
    """A task group's claim on a host volume was added, changed, or removed."""

    old: GroupClaim | None
    new: GroupClaim | None


class HostChanged(Struct, frozen=True):
    """The work for a node's agent changed. `volumes`: those whose reads show another attachment now."""

    id: str
    volumes: tuple[tuple[str, str], ...] = ()


class AccessChanged(Struct, frozen=True):
    """A row of access control (`kind`, as in acl/tables.py) was added, changed, or removed. `id` is the policy's name,
    the token's accessor, or the role's ID. `row` is the new row, or the removed one (`gone`).
    """

    kind: str
    id: str
    row: AclPolicy | AclToken | AclRole | AuthMethod | BindingRule | None = None
    gone: bool = False


Event = (
    AllocationChanged
    | VolumeChanged
    | PluginChanged
    | NodeChanged
    | Restored
    | LeaderNoted
    | NamespacesChanged
    | PoolChanged
    | HostVolumeChanged
    | GroupClaimChanged
    | HostChanged
    | AccessChanged
)
