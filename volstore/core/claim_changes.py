"""Collects one command's changes of claims by volume, so that each row is copied and stored once.

The result is the same as if the claims had ended one after the other: departures are recorded in that order, as in
level 1 (levels.py).
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.attach import claiming
from volstore.core.attach.rows import AttachmentKey
from volstore.core.holders import claims_of
from volstore.core.model import NOTHING, RELEASE, UNPUBLISHING, Claim, Key, Volume
from volstore.core.state import State


class ClaimChanges:
    """Create it, collect changes, and call `put`, all while one command is applied."""

    __slots__ = ("_drafts", "_given_up", "_held", "_state")

    def __init__(self, state: State) -> None:
        self._state = state
        self._drafts: dict[Key, _Draft] = {}
        self._held: dict[AttachmentKey, frozenset[tuple[str, str, str]]] = {}
        """Claims held by nodes' agents, for the attachments looked up so far."""
        self._given_up: dict[AttachmentKey, dict[str, bool]] = {}
        """Allocations whose claims agents must give up, and whether by force. The attachment touched last comes
        last."""

    def release(self, volume: Volume, allocation_id: str, node_id: str | None = None, *, force: bool = False) -> None:
        """End the claims of an allocation, only those from `node_id` if given. Claims held by a node's agent become
        past ones, and end when it reports that nothing of them is left.
        """
        for claim in claims_of(volume, allocation_id):
            key = volume.plugin_id, volume.external_id, claim.node_id
            if node_id in (None, claim.node_id) and self._is_held(key, volume, allocation_id):
                self._draft(volume).unpublish(allocation_id)
                given_up = self._given_up.pop(key, {})
                self._given_up[key] = given_up
                given_up[allocation_id] = force
                return
        self.free(volume, allocation_id, node_id)

    def _is_held(self, key: AttachmentKey, volume: Volume, allocation_id: str) -> bool:
        if key not in self._held:
            self._held[key] = claiming.held(self._state, key)
        return (allocation_id, volume.namespace, volume.id) in self._held[key]

    def free(self, volume: Volume, allocation_id: str, node_id: str | None = None) -> None:
        """As `release`, but end all of them at once."""
        left = self._draft(volume).release(allocation_id, node_id)
        if left:
            self._state.volume_left(volume, left)

    def show(self, volume: Volume, allocation_id: str) -> None:
        """The allocation changed. The volume's answer shows it, so the volume counts as touched, though its row stays
        the same."""
        if allocation_id in volume.read_claims or allocation_id in volume.write_claims:
            self._draft(volume).shown = True

    def put(self) -> None:
        state = self._state
        for key, given_up in self._given_up.items():
            claiming.release(state, key, given_up)
        for draft in self._drafts.values():
            volume = draft.volume
            if draft.released:
                volume = replace(
                    volume,
                    read_claims=draft.claims[0] or NOTHING,
                    write_claims=draft.claims[1] or NOTHING,
                    past_claims=draft.claims[2] or NOTHING,
                    modify_index=state.index,
                )
            if draft.released or draft.shown:
                state.put_volume(replace(volume, touch_index=state.index), draft.released, noted=True)

    def _draft(self, volume: Volume) -> _Draft:
        key = (volume.namespace, volume.id)
        draft = self._drafts.get(key)
        if draft is None:
            draft = self._drafts[key] = _Draft(volume, dict(self._state.claimed_nodes(volume)))
        return draft


class _Draft:
    """A volume's claims while they change. `nodes` counts them by node; `released` are allocations, in order."""

    __slots__ = ("_copied", "claims", "nodes", "released", "shown", "volume")

    def __init__(self, volume: Volume, nodes: dict[str, int]) -> None:
        self.volume = volume
        self.claims = [volume.read_claims, volume.write_claims, volume.past_claims]
        self.nodes = nodes
        self.released: list[str] = []
        self.shown = False
        self._copied = [False, False, False]

    def unpublish(self, allocation_id: str) -> None:
        """Turn the allocation's claim into a past one."""
        held = [by_allocation.get(allocation_id) for by_allocation in self.claims]
        claim = held[1] or held[0]
        if claim is None:
            return
        self._without(0, allocation_id)
        self._without(1, allocation_id)
        self._copy(2)[allocation_id] = replace(claim, mode=RELEASE, state=UNPUBLISHING)
        self.nodes[claim.node_id] += 1 - sum(one is not None for one in held)
        self.released.append(allocation_id)

    def _copy(self, kind: int) -> dict[str, Claim]:
        if not self._copied[kind]:
            self._copied[kind] = True
            self.claims[kind] = self.claims[kind].copy()
        return self.claims[kind]

    def _without(self, kind: int, allocation_id: str) -> None:
        if allocation_id in self.claims[kind]:
            del self._copy(kind)[allocation_id]

    def release(self, allocation_id: str, node_id: str | None) -> set[str]:
        """Returns the nodes that no longer have a claim."""
        ended: list[Claim] = []
        for kind, by_allocation in enumerate(self.claims):
            claim = by_allocation.get(allocation_id)
            if claim is None or node_id not in (None, claim.node_id):
                continue
            self._without(kind, allocation_id)
            ended.append(claim)
        left = set()
        for claim in ended:
            self.nodes[claim.node_id] -= 1
            if not self.nodes[claim.node_id]:
                del self.nodes[claim.node_id]
                left.add(claim.node_id)
        if ended:
            self.released.append(allocation_id)
        return left
