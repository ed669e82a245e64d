"""The rows of nodes as of level 3. Rows of earlier levels keep their bytes (levels.py)."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import field

from volstore.core.model import ControllerInfo, Fingerprint, Node, NodeInfo
from volstore.core.store.frozen import Frozen

DEFAULT_POOL, ALL_NODES = "default", "all"
"""The built-in node pools: the one for nodes that name none, and the one of all nodes."""


class ControllerFlags(ControllerInfo, frozen=True):
    """All capabilities that a controller reports."""

    supports_create_delete: bool = False
    supports_get_capacity: bool = False
    supports_create_delete_snapshot: bool = False
    supports_list_snapshots: bool = False
    supports_clone: bool = False
    supports_expand: bool = False
    supports_condition: bool = False
    supports_get: bool = False


class NodeFlags(NodeInfo, frozen=True):
    """All capabilities that a node plugin reports."""

    supports_stats: bool = False
    supports_expand: bool = False
    supports_condition: bool = False


class FullFingerprint(Fingerprint, frozen=True, kw_only=True):
    controller_info: ControllerFlags | None = None
    node_info: NodeFlags | None = None


class SeenVolume(Frozen, frozen=True, kw_only=True):
    """A host volume in a node's report. `id` is empty for one from the node's own configuration."""

    path: str = ""
    read_only: bool = False
    id: str = ""


class Drain(Frozen, frozen=True, kw_only=True):
    """A drain requested by an operator. `deadline`: nanoseconds (0: none, below 0: at once). `started_at`: a date,
    nanoseconds since 1970."""

    deadline: int = 0
    ignore_system_jobs: bool = False
    started_at: int = 0


class LastDrain(Frozen, frozen=True, kw_only=True):
    """`status` is Nomad's: draining, complete or canceled. Both times are dates, nanoseconds since 1970."""

    status: str
    started_at: int
    updated_at: int
    accessor_id: str = ""
    meta: dict[str, str] = field(default_factory=dict)


class ReportedNode(Node, frozen=True, kw_only=True):
    """A node with its full report. `details`: parts that are shown as given, by Nomad's names. `ineligible`, `drain`
    and `last_drain` are set by operators and outlast reports.
    """

    controller_plugins: dict[str, FullFingerprint] = field(default_factory=dict)  # type: ignore[assignment]  # wider
    node_plugins: dict[str, FullFingerprint] = field(default_factory=dict)  # type: ignore[assignment]  # wider
    node_pool: str = DEFAULT_POOL
    http_addr: str = ""
    tls_enabled: bool = False
    attributes: dict[str, str] = field(default_factory=dict)
    meta: dict[str, str] = field(default_factory=dict)
    links: dict[str, str] = field(default_factory=dict)
    host_volumes: dict[str, SeenVolume] = field(default_factory=dict)
    details: dict[str, Any] = field(default_factory=dict)
    gc_volumes: bool = False
    ineligible: bool = False
    drain: Drain | None = None
    last_drain: LastDrain | None = None


class NodePool(Frozen, frozen=True, kw_only=True):
    """A group of nodes. `scheduler` is stored as given; volstore doesn't use it. `identity_ttl` is in nanoseconds."""

    name: str
    description: str = ""
    meta: dict[str, str] = field(default_factory=dict)
    identity_ttl: int = 0
    scheduler: dict[str, Any] | None = None
    create_index: int = 0
    modify_index: int = 0


BUILT_IN_POOLS = {
    ALL_NODES: NodePool(
        name=ALL_NODES, description="Node pool with all nodes in the cluster.", create_index=1, modify_index=1
    ),
    DEFAULT_POOL: NodePool(name=DEFAULT_POOL, description="Default node pool.", create_index=1, modify_index=1),
}


def reported(node: Node) -> ReportedNode:
    """The node as a ReportedNode. Fields unknown to earlier levels are empty."""
    if isinstance(node, ReportedNode):
        return node
    return ReportedNode(
        **{
            **msgspec.structs.asdict(node),
            "controller_plugins": {id: full(seen) for id, seen in node.controller_plugins.items()},
            "node_plugins": {id: full(seen) for id, seen in node.node_plugins.items()},
        }
    )


def full(seen: Fingerprint) -> FullFingerprint:
    """The fingerprint with all flags. Flags unknown to earlier levels are false."""
    if isinstance(seen, FullFingerprint):
        return seen
    controller, node = seen.controller_info, seen.node_info
    return FullFingerprint(
        **{
            **msgspec.structs.asdict(seen),
            "controller_info": None if controller is None else ControllerFlags(*msgspec.structs.astuple(controller)),
            "node_info": None if node is None else NodeFlags(*msgspec.structs.astuple(node)),
        }
    )
