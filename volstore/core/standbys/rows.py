"""The row of a standby."""

from __future__ import annotations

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
