"""Texts about a volume's holders: every refusal because of claims names them, and the command that frees them.

These texts are stored, so they must not change. `wording.for_people` improves them when they are shown.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime

from volstore.common.text import shortened
from volstore.core.claims.rows import UNPUBLISHING, Claim
from volstore.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

SHOWN = 3
"""The most holders named in a text: outcomes are remembered, so they must stay small."""
_SHOWN_CHARACTERS = 256


def claims(volume: Volume) -> Iterator[Claim]:
    """All claims: readers, writers, past ones; each by allocation ID."""
    for by_allocation in (volume.read_claims, volume.write_claims, volume.past_claims):
        for id in sorted(by_allocation):
            yield by_allocation[id]


def claims_of(volume: Volume, allocation_id: str) -> list[Claim]:
    """The claims of one allocation: as reader, as writer, past."""
    found = []
    for by_allocation in (volume.read_claims, volume.write_claims, volume.past_claims):
        if allocation_id in by_allocation:
            found.append(by_allocation[allocation_id])
    return found


def claims_on(volume: Volume, node_id: str, *, elsewhere: bool = False) -> list[Claim]:
    """The claims from one node (`elsewhere`: from all others), in the order of `claims`."""
    found: list[Claim] = []
    for by_allocation in (volume.read_claims, volume.write_claims, volume.past_claims):
        there = [claim for claim in by_allocation.values() if (claim.node_id == node_id) is not elsewhere]
        there.sort(key=_by_allocation)
        found += there
    return found


def _by_allocation(claim: Claim) -> str:
    return claim.allocation_id


def is_alive(state: State, claim: Claim) -> bool:
    """Whether the claimant is known and not terminal."""
    allocation = state.allocation(claim.allocation_id)
    return allocation is not None and not allocation.terminal


def running_on(state: State, node_id: str) -> Claim | None:
    """A claim on this node whose claimant hasn't ended, if there is one."""
    for volume in state.volumes_claimed_on(node_id):
        for claim in claims_on(volume, node_id):
            if is_alive(state, claim):
                return claim
    return None


def holders(state: State, volume: Volume, held: Iterable[Claim] | None = None) -> str:
    """Text about the holders of `held` (default: all claims): job, node, time, and the command that frees it."""
    by_allocation: dict[str, Claim] = {}
    for claim in claims(volume) if held is None else held:
        by_allocation.setdefault(claim.allocation_id, claim)
    shown = [_holder(state, volume, claim) for claim in list(by_allocation.values())[:SHOWN]]
    more = len(by_allocation) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more else "")


def _holder(state: State, volume: Volume, claim: Claim) -> str:
    job = _short(claim.job_id) or "unknown"
    return (
        f"allocation {claim.allocation_id} (job {job}, node {claim.node_id}, since {since(claim)}; "
        f"free it with: {_freeing(state, volume, claim)})"
    )


def since(claim: Claim) -> str:
    """The date of the claim, to the second (RFC 3339)."""
    # 64 bits of nanoseconds end in the year 2554, which a date can represent.
    return datetime.fromtimestamp(claim.taken_at // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _freeing(state: State, volume: Volume, claim: Claim) -> str:
    """The command that frees the claim. A release says that the allocation has unmounted the volume; a detach, that
    nothing runs on the node any more."""
    if claim.state == UNPUBLISHING:
        return f"nothing, its node is unmounting it; if that host is off for good, volstore node fence {claim.node_id}"
    namespace = [] if volume.namespace == DEFAULT_NAMESPACE else [f"-namespace={volume.namespace}"]
    verb, whom = ("release", claim.allocation_id) if is_alive(state, claim) else ("detach", claim.node_id)
    return shlex.join(["volstore", "volume", verb, *namespace, volume.id, whom])


def _short(text: str) -> str:
    return shortened(text, _SHOWN_CHARACTERS)
