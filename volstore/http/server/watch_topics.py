"""The topics that a blocking query can wait for. `Watch` groups its waiters by them."""

from __future__ import annotations

from dataclasses import dataclass

from volstore.core.queries import VolumeQuery


@dataclass(frozen=True, slots=True)
class VolumeTopic:
    """One volume, existing or not."""

    namespace: str
    id: str


@dataclass(frozen=True, slots=True)
class PluginTopic:
    """One plugin and its instances; the empty ID stands for the list of all."""

    id: str


@dataclass(frozen=True, slots=True)
class NodeTopic:
    """One node, existing or not."""

    id: str


@dataclass(frozen=True, slots=True)
class NodesTopic:
    """The nodes whose ID begins with `prefix`."""

    prefix: str


@dataclass(frozen=True, slots=True)
class AllocationTopic:
    """One allocation, existing or not."""

    id: str


@dataclass(frozen=True, slots=True)
class AllocationsTopic:
    """The allocations of a namespace (None: of all) whose ID begins with `prefix`."""

    prefix: str
    namespace: str | None


@dataclass(frozen=True, slots=True)
class NamespacesTopic:
    """All namespaces, also for queries of a single one."""


@dataclass(frozen=True, slots=True)
class HostVolumeTopic:
    """One host volume, existing or not."""

    id: str


@dataclass(frozen=True, slots=True)
class HostVolumesTopic:
    """All host volumes."""


@dataclass(frozen=True, slots=True)
class GroupClaimsTopic:
    """Task groups' claims on host volumes."""


@dataclass(frozen=True, slots=True)
class PoolsTopic:
    """All node pools, also for queries of a single one."""


@dataclass(frozen=True, slots=True)
class AccessTopic:
    """All rows of a table of access control (`kind`, as in acl/tables.py), also for queries of a single one."""

    kind: str


@dataclass(frozen=True, slots=True)
class WorkTopic:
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
