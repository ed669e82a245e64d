"""Typed rows of the API's answers. The fields have its names, in Python's spelling: `ExternalID` is `external_id`.

They are those that volstore and Nomad both have, unless one says otherwise. `Client.request` gets all the others.
"""

from __future__ import annotations

from typing import Any, ClassVar, Self

import msgspec
from msgspec import Struct

from volstore.client.errors import BadAnswer

_ACRONYMS = {"id": "ID", "fs": "FS"}


def _in_the_api(field: str) -> str:
    return "".join(_ACRONYMS.get(word, word.capitalize()) for word in field.split("_"))


class Row(Struct, frozen=True, kw_only=True, rename=_in_the_api):
    """The base of rows that can be read, found and watched."""

    PATH: ClassVar[str]
    LIST: ClassVar[str]
    LISTED: ClassVar[dict[str, str]] = {}
    """Parameters that the list always needs."""
    CHANGES: ClassVar[dict[str, str]] = {}
    """Parameters with which volstore sends what changed since an index, instead of the list."""

    id: str
    create_index: int = 0
    modify_index: int = 0

    def __repr__(self) -> str:
        """Short: a claimed volume holds secrets."""
        return f"{type(self).__name__}({self.id!r})"

    @classmethod
    def read(cls, answer: Any) -> Self:
        """Raises BadAnswer."""
        try:
            return msgspec.convert(cls._without_null(answer), cls)
        except msgspec.ValidationError as error:
            raise BadAnswer(f"the answer is no {cls.__name__.lower()}: {error}") from None

    @classmethod
    def read_all(cls, answer: Any) -> list[Self]:
        """Raises BadAnswer."""
        return [cls.read(one) for one in answer or ()]

    @classmethod
    def _without_null(cls, answer: Any) -> Any:
        """Go writes null for empty values."""
        return {k: v for k, v in answer.items() if v is not None} if isinstance(answer, dict) else answer


class Claim(Struct, frozen=True, rename=_in_the_api):
    """An allocation's hold on a volume. `mode`: 0 reads, 1 writes."""

    allocation_id: str
    node_id: str = ""
    mode: int = 0


class MountOptions(Struct, frozen=True, rename=_in_the_api):
    """Only claimants see `mount_flags`."""

    fs_type: str = ""
    mount_flags: list[str] | None = None


class Volume(Row, frozen=True, kw_only=True):
    """A volume. In a list it has no claims, capacity, context, mount options and secrets."""

    PATH = "/v1/volume/csi/"
    LIST = "/v1/volumes"
    LISTED: ClassVar = {"type": "csi"}
    CHANGES: ClassVar = {"changes": "true"}

    namespace: str = "default"
    name: str = ""
    external_id: str = ""
    plugin_id: str = ""
    schedulable: bool = False
    """Whether its plugin is healthy, so that it can be mounted."""
    access_mode: str = ""
    """As it is used now; empty while nothing claims it."""
    attachment_mode: str = ""
    current_readers: int = 0
    current_writers: int = 0
    read_claims: dict[str, Claim] = {}
    """By the allocation's ID; volstore's alone."""
    write_claims: dict[str, Claim] = {}
    capacity: int = 0
    """Bytes; 0: unknown."""
    context: dict[str, str] = {}
    mount_options: MountOptions | None = None
    secrets: dict[str, str] = {}
    """Only for claimants."""

    @classmethod
    def _without_null(cls, answer: Any) -> Any:
        found = super()._without_null(answer)
        if isinstance(answer, dict) and "ReadAllocs" in answer:  # a single volume has no counts of them
            found["CurrentReaders"] = len(found.get("ReadAllocs", ()))
            found["CurrentWriters"] = len(found.get("WriteAllocs", ()))
        return found


class Plugin(Row, frozen=True, kw_only=True):
    """A CSI plugin, and how many of its instances are healthy."""

    PATH = "/v1/plugin/csi/"
    LIST = "/v1/plugins"
    LISTED: ClassVar = {"type": "csi"}

    provider: str = ""
    version: str = ""
    """Not in a list."""
    controller_required: bool = False
    controllers_healthy: int = 0
    controllers_expected: int = 0
    nodes_healthy: int = 0
    nodes_expected: int = 0


class Node(Row, frozen=True, kw_only=True):
    """A machine that mounts volumes. `status`: initializing, ready, disconnected or down."""

    PATH = "/v1/node/"
    LIST = "/v1/nodes"

    name: str = ""
    datacenter: str = ""
    node_class: str = ""
    node_pool: str = ""
    status: str = ""
    scheduling_eligibility: str = ""
    drain: bool = False


class Allocation(Row, frozen=True, kw_only=True):
    """Something that runs on a node and may claim volumes. `client_status`: pending, running, complete, failed, …"""

    PATH = "/v1/allocation/"
    LIST = "/v1/allocations"

    namespace: str = "default"
    name: str = ""
    node_id: str = ""
    job_id: str = ""
    task_group: str = ""
    client_status: str = ""
    desired_status: str = ""


class Schedule(Struct, frozen=True, rename=_in_the_api):
    """A snapshot each `every`, of which those of the last `keep` stay. Both are durations like "6h0m0s"."""

    every: str = ""
    keep: str = ""


class VolumeClass(Row, frozen=True, kw_only=True):
    """A class, whose `id` is its name; volstore's alone. Sizes are bytes, 0 for none."""

    PATH = "/v1/class/"
    LIST = "/v1/classes"

    name: str = ""
    description: str = ""
    plugin_id: str = ""
    namespaces: list[str] = []
    parameters: dict[str, str] = {}
    secret_keys: list[str] = []
    default_size: int = 0
    max_size: int = 0
    owner: str = ""
    group: str = ""
    mode: str = ""
    prefix: str = ""
    failover: str = ""
    delete_on_remove: bool = False
    snapshot_schedule: Schedule | None = None
    snapshot_parameters: dict[str, str] = {}
    keep_deleted: str = ""
    protected: bool = False

    @classmethod
    def _without_null(cls, answer: Any) -> Any:
        found = super()._without_null(answer)
        return {"ID": found.get("Name"), **found} if isinstance(found, dict) else found


class Snapshot(Row, frozen=True, kw_only=True):
    """A volume's snapshot, whose `id` is the plugin's; volstore's alone. They can be listed, but not read one by one.
    `create_time`: seconds since 1970."""

    LIST = "/v1/snapshots"

    namespace: str = "default"
    name: str = ""
    plugin_id: str = ""
    source_volume_id: str = ""
    size_bytes: int = 0
    create_time: int = 0
    is_ready: bool = False
    scheduled: bool = False
    source_capacity: int = 0
    source_deleted: bool = False


class KeptVolume(Row, frozen=True, kw_only=True):
    """A volume that isn't registered, and whose disk still exists; volstore's alone. They can be listed, but not read
    one by one. `why`: deregistered, dropped, deleted or reverted. Times are nanoseconds since 1970, 0 for none."""

    LIST = "/v1/volumes/kept"

    namespace: str = "default"
    plugin_id: str = ""
    external_id: str = ""
    capacity: int = 0
    why: str = ""
    in_bin: bool = False
    protected: bool = False
    time: int = 0
    destroy_time: int = 0
    error: str = ""


class Usage(Struct, frozen=True, rename=_in_the_api):
    """What a mounted volume uses; volstore's alone. `measure_time`: nanoseconds since 1970. Of a block device only
    `total_bytes` is known."""

    used_bytes: int = 0
    available_bytes: int = 0
    total_bytes: int = 0
    used_inodes: int = 0
    available_inodes: int = 0
    total_inodes: int = 0
    nearly_full: bool = False
    node_id: str = ""
    measure_time: int = 0


class Measured(Row, frozen=True, kw_only=True):
    """The answer that has a volume's usage."""

    id: str = ""
    usage: Usage | None = None


class Operation(Row, frozen=True, kw_only=True):
    """The creation, expansion or deletion of a volume or snapshot; volstore's alone. `state`: queued, assigned, done,
    failed, cancelled or leaked. `step` says in words what it does or waits for."""

    PATH = "/v1/operation/"
    LIST = "/v1/volumes/operations"

    kind: str = ""
    state: str = ""
    step: str = ""
    namespace: str = "default"
    volume_id: str = ""
    plugin_id: str = ""
    external_id: str = ""
    snapshot_id: str = ""
    error: str = ""

    @property
    def ended(self) -> bool:
        return self.state not in ("queued", "assigned")
