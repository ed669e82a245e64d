"""The registry's rows as frozen values: volumes, claims, nodes, fingerprints, plugins, namespaces.

Every struct is encoded as a msgpack array (its fields in order): a field is only ever added at the end, with a default,
so that an older snapshot is read by a newer node. A surplus field is an error: an older node that dropped a newer
node's fields would diverge. `rules.py` checks the values.
"""

from __future__ import annotations

from typing import Any

from msgspec import field
from msgspec.structs import astuple

from volstore.core.store.frozen import Frozen

DEFAULT_NAMESPACE = "default"

ACCESS_MODES = (
    "single-node-reader-only",
    "single-node-writer",
    "multi-node-reader-only",
    "multi-node-single-writer",
    "multi-node-multi-writer",
)
READER_ONLY = "single-node-reader-only"
READER_AS_INIT_WRITES = "single-node-reader"
"""Not a mode of CSI. Nomad 1.1's `volume init` wrote it; it is read as READER_ONLY."""
ACCESS_MODES_TODAY = (
    *ACCESS_MODES,
    "single-node-single-writer",
    "single-node-multi-writer",
    READER_AS_INIT_WRITES,
)
"""The access modes since level 3, with those that CSI 1.5 added."""
SINGLE_NODE_MODES = (
    "single-node-reader-only",
    "single-node-writer",
    "single-node-single-writer",
    "single-node-multi-writer",
)
ATTACHMENT_MODES = ("file-system", "block-device")
NODE_STATUSES = ("initializing", "ready", "down")
CLIENT_STATUSES = ("pending", "running", "complete", "failed", "lost", "unknown")
DESIRED_STATUSES = ("run", "stop", "evict")

Key = tuple[str, str]
"""A volume's namespace and ID."""

READ, WRITE, RELEASE = 0, 1, 2
"""A claim's modes."""
TAKEN, NODE_DETACHED, CONTROLLER_DETACHED, READY_TO_FREE, UNPUBLISHING = 0, 1, 2, 3, 4
"""A claim's states. The last one: released, but the node's agent hasn't reported its end yet."""


NOTHING: dict[str, Any] = {}
"""One shared empty mapping for all rows. They are never changed in place, and six dictionaries each would take 480
bytes."""


class Topology(Frozen, frozen=True):
    """Where a volume can be reached. `flat`: it was given as `{"k": "v"}`, not as `{"Segments": {…}}`."""

    segments: dict[str, str] | None = None
    flat: bool = False


class MountOptions(Frozen, frozen=True):
    fs_type: str = ""
    mount_flags: tuple[str, ...] = ()

    def __repr__(self) -> str:
        """Mount flags may hold credentials."""
        return "MountOptions(…)"


class Capability(Frozen, frozen=True):
    access_mode: str = ""
    attachment_mode: str = ""


class TopologyRequest(Frozen, frozen=True):
    required: tuple[Topology, ...] = ()
    preferred: tuple[Topology, ...] = ()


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


class Volume(Frozen, frozen=True):
    """A registered volume. `provider` and `provider_version` are the plugin's at its registration.

    While the volume is in use (`in_use`), its modes are those of use: the first claim chooses them from
    `requested_capabilities`. Otherwise they have no meaning.

    `create_index` and `modify_index` are the FSM's; `touch_index` also moves when the allocations in its answer change.
    Blocking queries wait for it and for the plugin's.
    """

    id: str
    namespace: str = DEFAULT_NAMESPACE
    name: str = ""
    external_id: str = ""
    plugin_id: str = ""
    access_mode: str = ""
    attachment_mode: str = ""
    topologies: tuple[Topology, ...] = ()
    mount_options: MountOptions | None = None
    secrets: dict[str, str] = field(default_factory=dict)
    parameters: dict[str, str] = field(default_factory=dict)
    context: dict[str, str] = field(default_factory=dict)
    requested_capabilities: tuple[Capability, ...] = ()
    requested_capacity_min: int = 0
    requested_capacity_max: int = 0
    capacity: int = 0
    clone_id: str = ""
    snapshot_id: str = ""
    requested_topologies: TopologyRequest | None = None
    provider: str = ""
    provider_version: str = ""
    read_claims: dict[str, Claim] = field(default_factory=dict)
    write_claims: dict[str, Claim] = field(default_factory=dict)
    past_claims: dict[str, Claim] = field(default_factory=dict)
    create_index: int = 0
    modify_index: int = 0
    touch_index: int = 0

    def __repr__(self) -> str:
        """Only the volume's name: secrets and mount options must not reach a log."""
        return f"Volume({self.namespace}/{self.id})"

    @property
    def in_use(self) -> bool:
        return bool(self.read_claims or self.write_claims or self.past_claims)


class DatedVolume(Volume, frozen=True):
    """A volume as of level 3. Both times are dates, nanoseconds since 1970; 0 if they weren't recorded yet."""

    create_time: int = 0
    modify_time: int = 0


class StatedVolume(DatedVolume, frozen=True):
    """A volume as of level 9, with the form in which it was registered. Only rows that differ from the defaults have
    this type.

    `top_level`: its modes were given as `AccessMode` and `AttachmentMode`, so reads show them while it is unused, too.
    `own_modes`: these modes, if they aren't its first capability. It is then used in them alone.
    `empty`: those of KEPT_EMPTY that were given as empty lists, which reads tell from absent ones.
    """

    top_level: bool = False
    own_modes: Capability | None = None
    empty: tuple[str, ...] = ()


KEPT_EMPTY = ("required", "preferred", "mount_flags")


def is_top_level(volume: Volume) -> bool:
    """Whether the volume has modes of its own. All have that were last registered before level 3."""
    return volume.top_level if isinstance(volume, StatedVolume) else not isinstance(volume, DatedVolume)


def shown_modes(volume: Volume) -> tuple[str, str]:
    """The access and attachment mode in reads: those of use, else the volume's own. Without any they are empty, as in
    today's Nomad."""
    if volume.read_claims or volume.write_claims or volume.past_claims:
        return volume.access_mode, volume.attachment_mode
    return registered_modes(volume)


def registered_modes(volume: Volume) -> tuple[str, str]:
    """The volume's own access and attachment mode; empty if it has capabilities alone."""
    if type(volume) is Volume:
        return volume.access_mode, volume.attachment_mode
    if isinstance(volume, StatedVolume) and volume.top_level:
        own = volume.own_modes or volume.requested_capabilities[0]
        return own.access_mode, own.attachment_mode
    return "", ""


def given_empty(volume: Volume) -> tuple[str, ...]:
    """The names of the lists that were given as empty ones."""
    return volume.empty if isinstance(volume, StatedVolume) else ()


def stated(volume: Volume, top_level: bool, own_modes: Capability | None, empty: tuple[str, ...]) -> StatedVolume:
    """The same volume as of level 9, in this form."""
    fields: tuple[Any, ...] = (
        *astuple(dated(volume))[: len(DatedVolume.__struct_fields__)],
        top_level,
        own_modes,
        empty,
    )
    return StatedVolume(*fields)


def dated(volume: Volume) -> DatedVolume:
    """The same volume as of level 3, or later."""
    return volume if isinstance(volume, DatedVolume) else DatedVolume(*astuple(volume))


def dates(row: Volume | Plugin) -> tuple[int, int]:
    """The volume's creation date, and the date of its last registration or change."""
    return (row.create_time, row.modify_time) if isinstance(row, (DatedVolume, DatedPlugin)) else (0, 0)


class NodeInfo(Frozen, frozen=True):
    id: str = ""
    max_volumes: int = 0
    accessible_topology: Topology | None = None
    requires_node_stage_volume: bool = False


class ControllerInfo(Frozen, frozen=True):
    supports_read_only_attach: bool = False
    supports_attach_detach: bool = False
    supports_list_volumes: bool = False
    supports_list_volumes_attached_nodes: bool = False


class Fingerprint(Frozen, frozen=True, kw_only=True):
    """A node's report of a plugin instance (Nomad's CSIInfo). `update_time` is stored as given (RFC 3339)."""

    plugin_id: str = ""
    alloc_id: str = ""
    healthy: bool = False
    health_description: str = ""
    update_time: str = ""
    provider: str = ""
    provider_version: str = ""
    requires_controller_plugin: bool = False
    requires_topologies: bool = False
    controller_info: ControllerInfo | None = None
    node_info: NodeInfo | None = None


class Node(Frozen, frozen=True, kw_only=True):
    """A client node. `secret_hash` is the SHA-256 of its SecretID. The secret itself is in no command and no table.

    `status_updated_at`: a date, seconds since 1970.
    """

    id: str
    name: str = ""
    datacenter: str = ""
    node_class: str = ""
    secret_hash: bytes = b""
    status: str = "ready"
    controller_plugins: dict[str, Fingerprint] = field(default_factory=dict)
    node_plugins: dict[str, Fingerprint] = field(default_factory=dict)
    create_index: int = 0
    modify_index: int = 0
    status_updated_at: int = 0

    def __repr__(self) -> str:
        return f"Node({self.id}, {self.status})"


class Plugin(Frozen, frozen=True, kw_only=True):
    """A plugin, derived from its instances. `apply` keeps the row up to date, so that reads and claims are cheap.

    A row without instances (`present` false) stays while volumes refer to it: they still show its last provider and
    version, and its `touch_index` wakes their blocking queries. The API doesn't show such a row as a plugin.
    """

    id: str
    provider: str = ""
    version: str = ""
    controller_required: bool = False
    controllers_healthy: int = 0
    controllers_expected: int = 0
    nodes_healthy: int = 0
    nodes_expected: int = 0
    create_index: int = 0
    modify_index: int = 0
    touch_index: int = 0

    @property
    def present(self) -> bool:
        return bool(self.controllers_expected or self.nodes_expected)

    @property
    def schedulable(self) -> bool:
        return self.nodes_healthy > 0 and (not self.controller_required or self.controllers_healthy > 0)


class DatedPlugin(Plugin, frozen=True, kw_only=True):
    """A plugin as of level 3, with dates like those of DatedVolume."""

    create_time: int = 0
    modify_time: int = 0


class ControlledPlugin(DatedPlugin, frozen=True, kw_only=True):
    """A plugin as of level 9 with a controller that attaches nothing, so that no mount needs it."""

    has_controller: bool = True


def shows_controller(plugin: Plugin) -> bool:
    """The API's ControllerRequired. As in today's Nomad, it is true for any controller."""
    has_one = plugin.controller_required or (isinstance(plugin, ControlledPlugin) and plugin.has_controller)
    return has_one and plugin.present


class Namespace(Frozen, frozen=True, kw_only=True):
    name: str
    description: str = ""
    create_index: int = 0
    modify_index: int = 0


class TaskRules(Frozen, frozen=True):
    """A scheduler's limits for the tasks of a namespace. None: not specified."""

    enabled_task_drivers: tuple[str, ...] | None = None
    disabled_task_drivers: tuple[str, ...] | None = None
    enabled_network_modes: tuple[str, ...] | None = None
    disabled_network_modes: tuple[str, ...] | None = None


class Choice(Frozen, frozen=True):
    """The node pools, or Vault or Consul clusters, that a namespace's jobs may use. None: not specified."""

    default: str = ""
    allowed: tuple[str, ...] | None = None
    denied: tuple[str, ...] | None = None


class FullNamespace(Namespace, frozen=True, kw_only=True):
    """A namespace as of level 3. All fields but `meta` are for a scheduler."""

    meta: dict[str, str] = field(default_factory=dict)
    capabilities: TaskRules | None = None
    node_pools: Choice | None = None
    vault: Choice | None = None
    consul: Choice | None = None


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
