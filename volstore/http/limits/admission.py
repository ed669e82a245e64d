"""Old names, until their last users have moved."""

from volstore.http.limits.capacity import Admission, Ticket, TurnedAway
from volstore.http.limits.table import CLIENT_CONNECTIONS as CLIENT_DEFAULT
from volstore.http.limits.table import FEW_CONNECTIONS as FEW

__all__ = ["CLIENT_DEFAULT", "FEW", "Admission", "Ticket", "TurnedAway"]
