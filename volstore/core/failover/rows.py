"""The rows of automatic failover: fence devices, fences, volumes' own settings, and the pause."""

from __future__ import annotations

from msgspec import field

from volstore.core.store.frozen import Frozen

FENCE, FENCE_DEVICE, VOLUME_FAILOVER = "fence", "fence_device", "volume_failover"
"""The resources' kinds in tombstones and events."""
RUNNING, WAITING, OFF, LIFTED, CANCELLED = "running", "waiting", "off", "lifted", "cancelled"
ON, FAILED = "on", "failed"
RESULTS = (ON, OFF, FAILED)
"""What a run of a fence program found."""


class Check(Frozen, frozen=True, kw_only=True):
    """A node that checks another one's device, and its last `result`; "" before the first. `date` is in nanoseconds
    since 1970. `node_index`: the checked node's ModifyIndex at that time."""

    node_id: str
    result: str = ""
    error: str = ""
    date: int = 0
    node_index: int = 0


class FenceDevice(Frozen, frozen=True, kw_only=True):
    """How a node's host is powered off. `revision`: the index at which program and options were set. `lies`: it has
    called its host off while that was heard, so its word proves nothing."""

    node_id: str
    program: str
    options: dict[str, str] = field(default_factory=dict)
    revision: int = 0
    checks: tuple[Check, ...] = ()
    lies: bool = False
    create_index: int = 0
    modify_index: int = 0

    def __repr__(self) -> str:
        """The options are secrets."""
        return f"FenceDevice({self.node_id}, {self.program})"


class Fence(Frozen, frozen=True, kw_only=True):
    """One host's fence, from its beginning until it is lifted or cancelled. It is kept for a while after that.

    Of the last attempt: `executor`; `program` and `revision` of the device; `attempt_index`, at which it began; and
    `node_index`, the node's ModifyIndex then. Log times: `lease_until` ends that attempt; until `doubt_until` an
    earlier one may still switch the host off; `not_before` ends the pause after a failure. `boot_id`: the boot that was
    powered off. `error`: why the last attempt brought no proof. `ending`: why it was lifted or cancelled. The three
    dates are in nanoseconds since 1970.
    """

    id: str
    node_id: str
    node_name: str
    state: str
    attempt: int = 0
    executor: str = ""
    program: str = ""
    revision: int = 0
    attempt_index: int = 0
    node_index: int = 0
    lease_until: int = 0
    doubt_until: int = 0
    not_before: int = 0
    boot_id: str = ""
    error: str = ""
    proof: str = ""
    ending: str = ""
    begun_at: int = 0
    off_at: int = 0
    ended_at: int = 0
    create_index: int = 0
    modify_index: int = 0

    @property
    def under_way(self) -> bool:
        return self.state in (RUNNING, WAITING)

    @property
    def ended(self) -> bool:
        return self.state in (LIFTED, CANCELLED)

    def is_step_after(self, old: Fence | None) -> bool:
        """Whether it differs from its earlier row by more than a lease that has run out."""
        return old is None or (old.state, old.attempt) != (self.state, self.attempt)

    @property
    def open_until(self) -> int:
        """The log time until which a program may switch the host off; 0 if none can."""
        return max(self.lease_until, self.doubt_until)


class VolumeFailover(Frozen, frozen=True, kw_only=True):
    """A volume's own setting, which overrides its class's."""

    namespace: str
    volume_id: str
    failover: str
    modify_index: int = 0

    @property
    def id(self) -> str:
        return setting_id(self.namespace, self.volume_id)


def setting_id(namespace: str, volume_id: str) -> str:
    return f"{namespace}/{volume_id}"


class Pause(Frozen, frozen=True, kw_only=True):
    """An operator's last word on failover, at `index`."""

    paused: bool = False
    reason: str = ""
    index: int = 0
