"""Who is behind a claim, in the words of the volume's owner: "container pg on db-a".

These texts are made when they are shown, and may change. A command must never store one.
"""

from __future__ import annotations

from collections.abc import Sequence

from volstore.common.volume_users import User, users_in_words, users_of
from volstore.core.attachments.rows import HostClaim
from volstore.core.claims.rows import Claim
from volstore.core.state import State


def users_behind(state: State, claim: Claim | HostClaim) -> list[User]:
    """The claim's present users; empty for the claim of a scheduler's allocation."""
    allocation = state.allocation(claim.allocation_id)
    return users_of(claim.allocation_id, claim.job_id, allocation.stub if allocation is not None else None)


def host_name(state: State, node_id: str) -> str:
    """The node's name. Of a node that was removed, only the ID is known."""
    node = state.node(node_id)
    return node.name if node is not None and node.name else f"node {node_id[:8]}"


def holder_words(state: State, claim: Claim | HostClaim, node_id: str, users: Sequence[User] | None = None) -> str:
    """`container pg on db-a`, or `job web on db-a` under a scheduler. `users`: other users than the present ones."""
    users = users_behind(state, claim) if users is None else users
    scheduled = f"job {claim.job_id}" if claim.job_id else f"allocation {claim.allocation_id[:8]}"
    return f"{users_in_words(users) or scheduled} on {host_name(state, node_id)}"
