"""The rows of a standby, and of the service that a queue runs."""

from __future__ import annotations

from msgspec import field

from volstore.core.store.frozen import Frozen

STANDBY = "standby"
"""The resource's kind in tombstones and events."""
WAITING, CALLED, HOLDING = "waiting", "called", "holding"


class Standby(Frozen, frozen=True, kw_only=True):
    """A node's place in a volume's queue. `run_id` names the process that waits there, `boot_id` its node's boot.

    The lowest `place` is first. `obstacle`: why the node couldn't mount the volume now, in words; "" if it could.
    `holder`: another node that has the volume, or "". `since`: the date of the last change of `state`, in nanoseconds
    since 1970.
    """

    id: str
    namespace: str
    volume_id: str
    node_id: str
    boot_id: str
    run_id: str
    place: int
    state: str = WAITING
    obstacle: str = ""
    holder: str = ""
    since: int = 0
    create_index: int = 0
    modify_index: int = 0


class Sickness(Frozen, frozen=True, kw_only=True):
    """A node on which a service's volume doesn't work, since `index`. `stuck`: the node can't give the volume up.
    `ways`: how it reached the storage (linux/storage_ways.py). `reach`: by node ID, whether a standby reaches it."""

    node_id: str
    boot_id: str
    index: int
    text: str = ""
    stuck: bool = False
    ways: tuple[str, ...] = ()
    reach: dict[str, bool] = field(default_factory=dict)


class Service(Frozen, frozen=True, kw_only=True):
    """What is known of the service of a queue, from level 10 on. It outlasts the queue if there is something to report.

    `volume_id` names the queue, and `others` are the service's further volumes, which move with that one.
    `last_holder` is the node that holds it, or did so last. `has_holder` has been as it is `since` that date.
    `failures` are those in a row, on any hosts; the last was at the date
    `failed_at`, on the node `failed_on`. `blocked`: why the service doesn't start on the node `blocked_on`, whose turn
    it is. Dates are in nanoseconds since 1970.
    """

    namespace: str
    volume_id: str
    others: tuple[str, ...] = ()
    last_holder: str = ""
    has_holder: bool = False
    since: int = 0
    failures: int = 0
    failed_at: int = 0
    failed_on: str = ""
    failure: str = ""
    blocked_on: str = ""
    blocked: str = ""
    sickness: Sickness | None = None

    @property
    def key(self) -> tuple[str, str]:
        return self.namespace, self.volume_id
