"""Old names, until their last users have moved."""

from volstore.http.limits.capacity import client_of

__all__ = ["client_of"]
