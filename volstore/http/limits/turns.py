"""Old names, until their last users have moved."""

from volstore.http.limits.scheduler import FairQueue as Turns
from volstore.http.limits.table import SLICE

__all__ = ["SLICE", "Turns"]
