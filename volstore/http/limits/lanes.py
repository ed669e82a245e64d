"""Old names, until their last users have moved."""

from volstore.http.limits.capacity import Lanes
from volstore.http.limits.table import COST_IN_LOG as AT_ONCE

__all__ = ["AT_ONCE", "Lanes"]
