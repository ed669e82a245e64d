"""Exports the journal (a member's log on disk), for applications that use it without a `ReplicatedLog`."""

from cluster.raft.storage import Entry
from cluster.storage.journal import Journal, JournalDamaged, JournalError, JournalFailed

__all__ = ["Entry", "Journal", "JournalDamaged", "JournalError", "JournalFailed"]
