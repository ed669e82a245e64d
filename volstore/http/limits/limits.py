"""Old names, until their last users have moved."""

from volstore.http.limits.capacity import WaitersOfCallers
from volstore.http.limits.rate import Rate as RequestRate
from volstore.http.limits.table import BURST_SECONDS, WARNINGS_A_SECOND, WRITTEN_A_SECOND

__all__ = ["BURST_SECONDS", "WARNINGS_A_SECOND", "WRITTEN_A_SECOND", "RequestRate", "WaitersOfCallers"]
