"""The rows of claims and allocations."""

from __future__ import annotations

from typing import Any

from msgspec import field

from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.store.frozen import Frozen

CLIENT_STATUSES = ("pending", "running", "complete", "failed", "lost", "unknown")
DESIRED_STATUSES = ("run", "stop", "evict")
READ, WRITE, RELEASE = 0, 1, 2
"""A claim's modes."""
TAKEN, NODE_DETACHED, CONTROLLER_DETACHED, READY_TO_FREE, UNPUBLISHING = 0, 1, 2, 3, 4
"""A claim's states. The last one: released, but the node's agent hasn't reported its end yet."""


class Claim(Frozen, frozen=True, kw_only=True):
    """An allocation's claim on a volume (Nomad's CSIVolumeClaim), with the facts that are needed after the allocation
    is gone.

    `mode`: 0 read, 1 write, 2 release; `state`: 0 taken, 1 node detached, 2 controller detached, 3 ready to free,
    4 being unmounted by the node's agent.
    `taken_at`: a date, nanoseconds since 1970.
    """

    allocation_id: str
    node_id: str
    mode: int
    state: int = 0
    namespace: str = DEFAULT_NAMESPACE
    job_id: str = ""
    taken_at: int = 0


class Allocation(Frozen, frozen=True, kw_only=True):
    """An allocation as reported: the fields that the rules need, and the whole stub (without its indexes)."""

    id: str
    namespace: str = DEFAULT_NAMESPACE
    node_id: str = ""
    job_id: str = ""
    client_status: str = ""
    desired_status: str = ""
    stub: dict[str, Any] = field(default_factory=dict)
    create_index: int = 0
    modify_index: int = 0

    @property
    def terminal(self) -> bool:
        return self.client_status in ("complete", "failed", "lost")

    @property
    def ended(self) -> bool:
        """Whether the allocation is known to have ended, so that its volumes are unmounted. For a lost one only its
        node could tell."""
        return self.client_status in ("complete", "failed")
