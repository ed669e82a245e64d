"""Old names, until their last users have moved."""

from volstore.http.limits.scheduler import next_slice

__all__ = ["next_slice"]
