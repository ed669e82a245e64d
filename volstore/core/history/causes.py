"""The cause of a change by the kind of its command; REQUEST for all other kinds."""

from __future__ import annotations

from volstore.core.attachments.commands import (
    CancelOperation,
    DrainNode,
    FenceHost,
    FenceHostV2,
    FenceNode,
    ReportAttachments,
    ReportHost,
    ReportOutcome,
)
from volstore.core.commands import (
    DeleteNode,
    DetachVolume,
    FreeClaims,
    PutAllocations,
    ReportAllocations,
    StoreAllocations,
    StoreAllocationsV2,
    SweepClaims,
    SweepNode,
)
from volstore.core.history.changes import (
    ALLOCATION_ENDED,
    CANCELLED,
    DETACHED,
    NODE_DRAINED,
    NODE_FENCED,
    NODE_GONE,
    NODE_REPORTED,
    SWEPT,
)
from volstore.core.nodes.commands import UpdateDrainV2

CAUSES: dict[type, int] = {
    PutAllocations: ALLOCATION_ENDED,
    ReportAllocations: ALLOCATION_ENDED,
    StoreAllocations: ALLOCATION_ENDED,
    StoreAllocationsV2: ALLOCATION_ENDED,
    DeleteNode: NODE_GONE,
    SweepNode: SWEPT,
    SweepClaims: SWEPT,
    FreeClaims: SWEPT,
    DetachVolume: DETACHED,
    ReportAttachments: NODE_REPORTED,
    ReportOutcome: NODE_REPORTED,
    ReportHost: NODE_REPORTED,
    FenceNode: NODE_FENCED,
    FenceHost: NODE_FENCED,
    FenceHostV2: NODE_FENCED,
    DrainNode: NODE_DRAINED,
    UpdateDrainV2: NODE_DRAINED,
    CancelOperation: CANCELLED,
}
