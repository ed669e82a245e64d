"""The commands about replicated disks: those of their hosts, and those of an operator."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from volstore.core.acl.callers import Rights, is_node_of_all
from volstore.core.attachments import fences
from volstore.core.backups.restored import cause
from volstore.core.commands import Command, Declaration, management_only
from volstore.core.history.changes import REQUEST
from volstore.core.replicas import demand, doubt, requests
from volstore.core.replicas.rows import ReplicatedDisk
from volstore.core.rules import Refusal, quoted, short
from volstore.core.state import State
from volstore.core.store.frozen import Frozen
from volstore.protocol.replicas import BEHIND, CURRENT, PROMOTE, TAKE_OVER, UNPROVEN, Copy, Pair

OUTDATED = 412
"""The status of a request that names another epoch than the present one. Its sender must read and look again."""
LONGEST_TEXT = 256
"""How many characters a copy's ID, pool or address may have."""
_LAST_EPOCH = 2**62
_LAST_MINOR = 2**20 - 1


class Place(Frozen, frozen=True):
    """Where a new copy is to be."""

    node_id: str
    pool: str
    address: str


class OfDisk(Command, frozen=True):
    """The fields by which all these commands name their disk."""

    plugin_id: str
    external_id: str


def _row(state: State, command: OfDisk, node_id: str | None = None) -> ReplicatedDisk | Refusal:
    """Return the command's row. If a node is given, the row must have a copy there."""
    row = state.replicas.get((command.plugin_id, command.external_id))
    if row is None:
        return Refusal(404, f"disk {short(command.external_id)} isn't replicated")
    if node_id is not None and not row.pair.is_on(node_id):
        return Refusal(404, f"disk {short(row.external_id)} has no copy on node {short(node_id)}")
    return row


def _doubt_refusal(state: State, row: ReplicatedDisk) -> Refusal | None:
    if not doubt.doubted_since(state, row):
        return None
    silent = doubt.silent_nodes(state, row)[0]
    return Refusal(409, f"{cause(state)}, and node {silent} hasn't said yet what it knows of {short(row.external_id)}")


def _epoch_refusal(row: ReplicatedDisk, epoch: int) -> Refusal | None:
    if epoch == row.pair.epoch:
        return None
    return Refusal(OUTDATED, f"the copies of {short(row.external_id)} are in epoch {row.pair.epoch}, not in {epoch}")


def _wake(state: State, copies: Iterable[Copy]) -> None:
    for copy in copies:
        state.attachments.touch(copy.node_id, state.index)


def _begin_epoch(state: State, row: ReplicatedDisk, pair: Pair) -> None:
    """Store the pair in a new epoch, and end any doubt. The epoch follows the index, which leaps at a recovery, so it
    is also above the epochs that only a silent host knows."""
    pair = replace(pair, epoch=max(pair.epoch + 1, state.index))
    state.replicas.put(replace(row, pair=pair, trusted_at=state.index, recalled_at=0, recalled_by=()))
    _wake(state, (*row.pair.copies, *pair.copies))


def _revoke(state: State, row: ReplicatedDisk, node_id: str) -> None:
    attachment, host = state.attachments.get((*row.key, node_id)), state.attachments.host(node_id)
    if attachment is not None and host is not None and not attachment.fenced:
        fences.revoke(state, attachment)


# The hosts' commands.


class AskAboutCopy(OfDisk, frozen=True, tag="ask-about-copy"):
    """Make one of the requests that protocol/replicas.py lists. `epoch` is that of the pair which the host read
    before it looked at DRBD, so a request that is late or repeated is refused."""

    node_id: str
    copy_id: str
    epoch: int
    request: str


def _ask(state: State, command: AskAboutCopy) -> Refusal | None:
    if command.request not in requests.RULES:
        return Refusal(400, f"validation: {quoted(command.request)} is no request about a copy")
    row = _row(state, command, command.node_id)
    if isinstance(row, Refusal):
        return row
    own, other = row.pair.sides(command.node_id)
    if refusal := _doubt_refusal(state, row) or _epoch_refusal(row, command.epoch):
        return refusal
    if own.id != command.copy_id:
        return Refusal(404, f"copy {short(command.copy_id)} of {short(row.external_id)} was replaced")
    pair, takes = requests.decide(row.pair, own.node_id, command.request), command.request in (PROMOTE, TAKE_OVER)
    if takes and not isinstance(pair, str) and not demand.is_wanted(state, row, own.node_id):
        pair = "the volume isn't due to this node"
    if isinstance(pair, str):
        return Refusal(409, f"{command.request} of {short(row.external_id)} on node {own.node_id}: {pair}")
    _begin_epoch(state, row, pair)
    if takes:
        _revoke(state, row, other.node_id)
    return None


class RecallPair(OfDisk, frozen=True, tag="recall-pair"):
    """Send the newest pair that the host has stored, after it has learned of the doubt `since` (doubt.py)."""

    node_id: str
    since: int
    pair: Pair


def _is_well_formed(pair: Pair) -> bool:
    first, second = pair.copies
    texts = [text for copy in pair.copies for text in (copy.id, copy.node_id, copy.pool, copy.address)]
    return (
        all(0 < len(text) <= LONGEST_TEXT for text in texts)
        and first.id != second.id
        and first.node_id != second.node_id
        and {first.state, second.state} <= {CURRENT, UNPROVEN, BEHIND}
        and {pair.owner, pair.ousted, pair.witness, pair.chosen} <= {"", first.id, second.id}
        and 0 < pair.epoch < _LAST_EPOCH
    )


def _recall(state: State, command: RecallPair) -> Refusal | None:
    row = _row(state, command, command.node_id)
    if isinstance(row, Refusal):
        return row
    if not _is_well_formed(command.pair):
        return Refusal(400, "validation: the servers can't have made this pair of copies")
    if not command.since or command.since != doubt.doubted_since(state, row):
        return Refusal(OUTDATED, f"the copies of {short(row.external_id)} aren't in doubt since index {command.since}")
    recalled = doubt.with_recalled(state, row, command.node_id, command.pair)
    if doubt.silent_nodes(state, recalled):
        state.replicas.put(recalled)
        _wake(state, (*row.pair.copies, *recalled.pair.copies))
        return None
    pair = replace(recalled.pair, witness="")
    _begin_epoch(state, row, pair)
    # The registry may still list an attachment that was revoked in the lost part of the log.
    for attachment in state.attachments.of_volume(*row.key):
        if _has_lost(pair, attachment.node_id):
            _revoke(state, row, attachment.node_id)
    return None


def _has_lost(pair: Pair, node_id: str) -> bool:
    if not pair.is_on(node_id):
        return True
    own, other = pair.sides(node_id)
    return pair.ousted == own.id or pair.owner == other.id


# The commands of the servers and of operators.


class ReplicateDisk(OfDisk, frozen=True, tag="replicate-disk"):
    """Record a new disk's two copies. They become current when their hosts report that they are in step."""

    places: tuple[Place, Place]
    port: int
    minor: int
    secret: str
    size: int

    def __repr__(self) -> str:
        """Leave out the secret."""
        return f"ReplicateDisk({self.plugin_id}, {self.external_id}, {self.places})"


def _place_refusal(state: State, row: ReplicatedDisk, place: Place) -> Refusal | None:
    """Refuse a new copy of this row's disk if its node can't have it."""
    if not (0 < len(place.pool) <= LONGEST_TEXT and 0 < len(place.address) <= LONGEST_TEXT):
        return Refusal(400, f"validation: a copy needs a pool and an address, of at most {LONGEST_TEXT} characters")
    if state.attachments.host(place.node_id) is None:
        return Refusal(404, f"node {short(place.node_id)} is none that manages its volumes")
    for other in state.replicas:
        clashes = other.port == row.port or other.minor == row.minor
        if clashes and other.key != row.key and other.pair.is_on(place.node_id):
            taken = f"port {row.port}" if other.port == row.port else f"device number {row.minor}"
            return Refusal(409, f"node {place.node_id} uses {taken} for {short(other.external_id)} already")
    return None


def _new_copy(state: State, place: Place, copy_state: str, number: int = 0) -> Copy:
    """The ID is unique because no index is used twice, not even after a recovery (backups/recovery.py)."""
    return Copy(f"copy-{state.index}-{number}", place.node_id, place.pool, place.address, copy_state)


def _replicate(state: State, command: ReplicateDisk) -> Refusal | None:
    first, second = (_new_copy(state, place, UNPROVEN, number) for number, place in enumerate(command.places))
    if first.node_id == second.node_id:
        return Refusal(400, "validation: the two copies must be on different nodes")
    if not (0 < command.port < 65536 and 0 <= command.minor <= _LAST_MINOR and command.secret and command.size > 0):
        return Refusal(400, "validation: a replicated disk needs a port, a device number, a secret and a size")
    row = ReplicatedDisk(
        plugin_id=command.plugin_id,
        external_id=command.external_id,
        port=command.port,
        minor=command.minor,
        secret=command.secret,
        size=command.size,
        pair=Pair((first, second)),
        trusted_at=state.index,
    )
    if state.replicas.get(row.key) is not None:
        return Refusal(409, f"the copies of {short(row.external_id)} already exist")
    if refusal := _place_refusal(state, row, command.places[0]) or _place_refusal(state, row, command.places[1]):
        return refusal
    state.replicas.put(row)
    _wake(state, row.pair.copies)
    return None


class ForgetCopies(OfDisk, frozen=True, tag="forget-copies"):
    """Remove the row of a disk that was deleted."""


def _forget(state: State, command: ForgetCopies) -> Refusal | None:
    row = _row(state, command)
    if isinstance(row, Refusal):
        return row
    if refusal := _doubt_refusal(state, row):
        return refusal
    if row.pair.owner or state.attachments.of_volume(*row.key):
        return Refusal(409, f"disk {short(row.external_id)} is in use")
    state.replicas.remove(row.key)
    _wake(state, row.pair.copies)
    return None


class ReplaceCopy(OfDisk, frozen=True, tag="replace-copy"):
    """Give up the copy on `node_id`, and make an empty one at `place`."""

    node_id: str
    place: Place


def _renew(state: State, row: ReplicatedDisk, kept: Copy, place: Place, *, chosen: str) -> None:
    """Leave `kept` as the only current copy, beside an empty one."""
    _revoke(state, row, row.pair.sides(kept.node_id)[1].node_id)
    copies = replace(kept, state=CURRENT), _new_copy(state, place, BEHIND)
    owner = kept.id if row.pair.owner == kept.id else ""
    ousted = kept.id if row.pair.ousted == kept.id else ""
    _begin_epoch(state, row, Pair(copies, row.pair.epoch, owner=owner, ousted=ousted, chosen=chosen))


def _replace(state: State, command: ReplaceCopy) -> Refusal | None:
    """It isn't enough that the remaining copy is current, because its disk may have failed a moment ago."""
    row = _row(state, command, command.node_id)
    if isinstance(row, Refusal):
        return row
    old, kept = row.pair.sides(command.node_id)
    if command.place.node_id == kept.node_id:
        return Refusal(400, "validation: the two copies must be on different nodes")
    if refusal := _doubt_refusal(state, row) or _place_refusal(state, row, command.place):
        return refusal
    if old.state != BEHIND:
        return Refusal(409, f"the copy on node {old.node_id} may have writes that the one on node {kept.node_id} lacks")
    _renew(state, row, kept, command.place, chosen=row.pair.chosen)
    return None


class UseCopy(OfDisk, frozen=True, tag="use-copy"):
    """Declare the copy on `node_id` current, and replace the other copy by an empty one. This is the only command that
    can lose acknowledged writes. `epoch` is that of the pair which the operator was shown."""

    node_id: str
    epoch: int


def _use(state: State, command: UseCopy) -> Refusal | None:
    row = _row(state, command, command.node_id)
    if isinstance(row, Refusal):
        return row
    if refusal := _epoch_refusal(row, command.epoch):
        return refusal
    kept, other = row.pair.sides(command.node_id)
    silent = doubt.silent_nodes(state, row) if doubt.doubted_since(state, row) else []
    if kept.node_id in silent:
        return Refusal(409, f"{cause(state)}, and node {kept.node_id} hasn't said yet what it knows of its copy")
    if (row.pair.owner == other.id or other.node_id in silent) and not demand.is_fenced(state, other.node_id):
        return Refusal(
            409,
            f"node {other.node_id} may still write to {short(row.external_id)}; if that host is off for good: "
            f"volstore node fence {other.node_id}",
        )
    _renew(state, row, kept, Place(other.node_id, other.pool, other.address), chosen=kept.id)
    return None


def _is_own_node(state: State, rights: Rights, command: AskAboutCopy | RecallPair) -> bool:
    return is_node_of_all(state, rights, {command.node_id})


def _names(command: Any) -> list[str]:
    return [command.external_id, command.node_id]


Declaration(AskAboutCopy, apply=_ask, level=11, may=_is_own_node, cause=REQUEST, names=_names)
Declaration(RecallPair, apply=_recall, level=11, may=_is_own_node, cause=REQUEST, names=_names)
Declaration(ReplaceCopy, apply=_replace, level=11, may=management_only, cause=REQUEST, names=_names)
Declaration(UseCopy, apply=_use, level=11, may=management_only, cause=REQUEST, names=_names)
Declaration(
    ReplicateDisk,
    apply=_replicate,
    level=11,
    may=management_only,
    cause=REQUEST,
    names=lambda command: [command.external_id, *(place.node_id for place in command.places)],
)
Declaration(
    ForgetCopies,
    apply=_forget,
    level=11,
    may=management_only,
    cause=REQUEST,
    names=lambda command: [command.external_id],
)
