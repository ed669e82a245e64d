"""The row of one node's refused uses."""

from __future__ import annotations

from volstore.core.store.frozen import Frozen


class RefusedUse(Frozen, frozen=True):
    """`awaits_failover`: it is waiting now for a volume that a dead host has. `user` names what is down because of the
    refusal, such as "container db", and `why` is the refusal's text; both are empty if nothing is known to be down."""

    namespace: str = ""
    volume_id: str = ""
    awaits_failover: bool = False
    user: str = ""
    why: str = ""


class RefusedUses(Frozen, frozen=True):
    """A node's last report, which was stored at `index`. A node without refused uses has no row."""

    node_id: str
    boot_id: str
    index: int
    uses: tuple[RefusedUse, ...]
