"""The rows of host volumes and task groups' claims. All came with level 3 (levels.py)."""

from __future__ import annotations

from msgspec import field

from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.nodes.rows import DEFAULT_POOL
from volstore.core.store.frozen import Frozen
from volstore.core.volumes.rows import Capability

PENDING, READY, UNAVAILABLE = "pending", "ready", "unavailable"
"""The node hasn't reported the volume yet; has it; no longer has it."""
ACCESS_MODES = (
    "single-node-reader-only",
    "single-node-writer",
    "single-node-single-writer",
    "single-node-multi-writer",
)
DEFAULT_CAPABILITY = Capability("single-node-writer", "file-system")
DEFAULT_PLUGIN = "mkdir"


class Constraint(Frozen, frozen=True):
    """A constraint on nodes, as in Nomad's jobs. `left` is `${attr.x}` or the like (placement.py)."""

    left: str = ""
    right: str = ""
    operand: str = ""


class HostVolume(Frozen, frozen=True, kw_only=True):
    """A volume of one node. Capacities are bytes, times are dates in nanoseconds since 1970.

    `path` is its place on the host, known once it is made. `registered`: the directory existed before, and stays when
    the volume is removed. `todo`: the node's agent must make or change the volume; `leaving`: it must remove it.
    `error`: why the agent failed.
    """

    id: str
    namespace: str = DEFAULT_NAMESPACE
    name: str = ""
    plugin_id: str = DEFAULT_PLUGIN
    node_pool: str = DEFAULT_POOL
    node_id: str = ""
    constraints: tuple[Constraint, ...] = ()
    capacity_min: int = 0
    capacity_max: int = 0
    capacity: int = 0
    capabilities: tuple[Capability, ...] = ()
    parameters: dict[str, str] = field(default_factory=dict)
    path: str = ""
    state: str = PENDING
    registered: bool = False
    todo: bool = False
    leaving: bool = False
    error: str = ""
    create_index: int = 0
    modify_index: int = 0
    create_time: int = 0
    modify_time: int = 0

    def __repr__(self) -> str:
        """Parameters may hold credentials."""
        return f"HostVolume({self.namespace}/{self.name}, {self.id}, {self.state})"


class GroupClaim(Frozen, frozen=True, kw_only=True):
    """A task group's claim on a sticky volume, made by its first allocation there."""

    id: str
    namespace: str
    job_id: str
    group: str
    allocation_id: str
    volume_id: str
    volume_name: str
    create_index: int = 0
    modify_index: int = 0
