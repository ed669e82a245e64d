"""Records in memory which holds exist, and which claims they use.

Only `Holds` changes this table. The reconciler and `volstore unmount` read it, so that they take no volume from a hold.
"""

from __future__ import annotations

from collections import Counter

from volstore.node.holds.hold_store import Hold, HoldKey
from volstore.protocol.work import Claim


class HoldTable:
    def __init__(self) -> None:
        self.by_volume: dict[tuple[str, str], dict[HoldKey, Hold]] = {}
        """The holds of each volume, by its namespace and ID."""
        self.uses: Counter[str] = Counter()
        """For each allocation, the number of its holds and of the requests that are taking a hold."""

    def is_used(self, allocation_id: str) -> bool:
        return allocation_id in self.uses

    def held_by(self, claim: Claim) -> str:
        """Name up to three holds that use a claim. Return "" if there are none."""
        holds = self.by_volume.get((claim.namespace, claim.volume_id), {}).values()
        return ", ".join([str(hold) for hold in holds if hold.allocation_id == claim.allocation_id][:3])

    def wanted_by(self, claim: Claim) -> str:
        """Name the holds that use a claim or are about to use it. Return "" if there are none."""
        return self.held_by(claim) or ("a waiting request" if self.is_used(claim.allocation_id) else "")
