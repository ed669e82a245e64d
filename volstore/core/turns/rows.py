"""The row of a ticket."""

from __future__ import annotations

from volstore.core.store.frozen import Frozen


class Ticket(Frozen, frozen=True, kw_only=True):
    """A node's request for one turn. The host chooses a new random `id` for each request.

    `group` identifies the volume group, and `group_name` is for people. `since` is the date at which the ticket was
    drawn or granted, in nanoseconds since 1970. Only health reads that date.
    """

    id: str
    node_id: str
    group: str
    group_name: str
    granted: bool = False
    since: int = 0

    @property
    def key(self) -> tuple[str, str]:
        return self.node_id, self.id
