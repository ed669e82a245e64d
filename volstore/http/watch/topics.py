"""The topics that a blocking query can wait for. `Watch` groups its waiters by them."""

from __future__ import annotations

from msgspec import Struct

from volstore.core.volumes.queries import VolumeQuery


class VolumeTopic(Struct, frozen=True):
    """One volume, existing or not."""

    namespace: str
    id: str


class PluginTopic(Struct, frozen=True):
    """One plugin and its instances; the empty ID stands for the list of all."""

    id: str


class NodeTopic(Struct, frozen=True):
    """One node, existing or not."""

    id: str


class NodesTopic(Struct, frozen=True):
    """The nodes whose ID begins with `prefix`."""

    prefix: str


class AllocationTopic(Struct, frozen=True):
    """One allocation, existing or not."""

    id: str


class AllocationsTopic(Struct, frozen=True):
    """The allocations of a namespace (None: of all) whose ID begins with `prefix`."""

    prefix: str
    namespace: str | None


class NamespacesTopic(Struct, frozen=True):
    """All namespaces, also for queries of a single one."""


class HostVolumeTopic(Struct, frozen=True):
    """One host volume, existing or not."""

    id: str


class HostVolumesTopic(Struct, frozen=True):
    """All host volumes."""


class GroupClaimsTopic(Struct, frozen=True):
    """Task groups' claims on host volumes."""


class PoolsTopic(Struct, frozen=True):
    """All node pools, also for queries of a single one."""


class AccessTopic(Struct, frozen=True):
    """All rows of a table of access control (`kind`, as in acl/tables.py), also for queries of a single one."""

    kind: str


class WorkTopic(Struct, frozen=True):
    """The work of one node's agent."""

    node_id: str


Topic = (
    VolumeTopic
    | VolumeQuery
    | PluginTopic
    | NodeTopic
    | NodesTopic
    | AllocationTopic
    | AllocationsTopic
    | NamespacesTopic
    | PoolsTopic
    | HostVolumeTopic
    | HostVolumesTopic
    | GroupClaimsTopic
    | AccessTopic
    | WorkTopic
)

ALL_PLUGINS = PluginTopic("")
