"""The commands about nodes and node pools. They came with level 3 (levels.py), unless noted."""

from __future__ import annotations

from msgspec import field

from volstore.core.nodes.rows import Drain, NodePool, ReportedNode
from volstore.core.store.frozen import Frozen


class ReportNode(Frozen, frozen=True, tag="report-node"):
    """Replace a node's earlier report by `node` (computed fields empty). `manages`: its agent manages its volumes from
    now on, until the node is deleted."""

    node: ReportedNode
    manages: bool = False


class DescribeNode(ReportNode, frozen=True, tag="describe-node"):
    """As ReportNode, but weighed against other nodes' reports (nodes/apply.py). `trusted`: the node may decide whether
    its plugins need a controller. Level 7."""

    trusted: bool = True


class UpdateDrain(Frozen, frozen=True, tag="update-drain"):
    """Drain a node, or end its drain (`drain` None). After that it takes volumes again only if `eligible`."""

    id: str
    drain: Drain | None = None
    eligible: bool = False
    meta: dict[str, str] = field(default_factory=dict)


class UpdateDrainV2(UpdateDrain, frozen=True, tag="update-drain-v2"):
    """As UpdateDrain, and the histories of the node's volumes name the drain as the cause."""


class EndDrain(Frozen, frozen=True, tag="end-drain"):
    """End a drain if no claims are left on its node."""

    id: str


class SetEligibility(Frozen, frozen=True, tag="set-eligibility"):
    """Set whether schedulers may place new allocations on a node."""

    id: str
    eligible: bool


class PutNodePool(Frozen, frozen=True, tag="put-node-pool"):
    """Make or replace a pool (its indexes empty)."""

    pool: NodePool


class DeleteNodePool(Frozen, frozen=True, tag="delete-node-pool"):
    name: str


NodeCommand = (
    ReportNode | DescribeNode | UpdateDrain | UpdateDrainV2 | EndDrain | SetEligibility | PutNodePool | DeleteNodePool
)
