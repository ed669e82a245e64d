"""A member's journal, for applications that use it alone."""

from cluster.raft.storage import Entry
from cluster.storage.journal import Journal, JournalDamaged, JournalError, JournalFailed

__all__ = ["Entry", "Journal", "JournalDamaged", "JournalError", "JournalFailed"]
