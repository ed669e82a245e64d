"""Old names, until their last users have moved."""

from volstore.http.limits.scheduler import Scheduler as Pace
from volstore.http.limits.table import FREE_SECONDS, LIGHT_QUERY
from volstore.http.limits.table import LIGHT_BODY as LIGHT

__all__ = ["FREE_SECONDS", "LIGHT", "LIGHT_QUERY", "Pace"]
