"""Old names, until their last users have moved."""

from volstore.http.limits.rate import WakeUps as Pacer

__all__ = ["Pacer"]
