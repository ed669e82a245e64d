"""Ends a survivor's log with the entries that make it the log of a successor (`cluster.raft.descent`)."""

from collections.abc import Sequence

from cluster.api import Member
from cluster.engine import BATCH, CONFIGURATION
from cluster.raft.descent import Descent, Successor, left_behind
from cluster.raft.membership import Configuration, fellows
from cluster.storage.identity import DataIdentity
from cluster.storage.journal import Journal

TERM_LEAP = 1 << 20
"""A successor's terms lie so far above its predecessor's, which may go on with elections. Raft takes two entries with
the same index and term for equal, so the two clusters must never use the same term."""


def append_successor(
    journal: Journal,
    who: DataIdentity,
    before: Configuration,
    stopped_by: Successor | None,
    voters: Sequence[Member],
    *,
    cluster_id: str,
    shared: int,
    first: bytes,
    retires: bool,
) -> Descent:
    """Append the successor's first entries, without a sync, and return its descent.

    `before` is the log's latest configuration. The successor also replaces the cluster `stopped_by`, which has retired
    this member or is its rival. `shared` is the last index that is known to be committed. `first` is a batch that tells
    the state machine of the loss.
    """
    replaced = [*who.replaced, *(before.descent.replaced if before.descent else ()), who.cluster_id]
    known = (*(before.descent.former if before.descent else ()), *fellows(before.members))
    # A survivor may belong to a successor already, while its log is still that of the cluster before.
    forks = {who.cluster_id: shared} | (before.descent.forks(shared) if before.descent else {replaced[0]: shared})
    if stopped_by is not None:
        forks = stopped_by.descent.forks(stopped_by.descent.shared_with(forks)) | forks
        replaced += (*stopped_by.descent.replaced, stopped_by.descent.cluster_id)
        known = (*stopped_by.descent.former, *known, *fellows(stopped_by.members))
    members = tuple(Member(one.name, one.address, one.incarnation) for one in voters)
    replaced = list(dict.fromkeys(replaced))
    descent = Descent(
        cluster_id,
        tuple(replaced),
        (journal.last_term, journal.last_index),
        tuple(forks.get(one, 0) for one in replaced),
        left_behind(known, fellows(members)),
        retires,
    )
    journal.set_vote(journal.term + TERM_LEAP, None)
    if first:  # This comes before the configuration, which lets the member serve.
        journal.append(bytes([BATCH]) + first, journal.term)
    journal.append(bytes([CONFIGURATION]) + Configuration(members, descent=descent).encode(), journal.term)
    return descent
