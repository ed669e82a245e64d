"""Old names, until their last users have moved."""

from volstore.http.limits.capacity import Bodies, Share
from volstore.http.limits.scheduler import apart
from volstore.http.limits.table import INPUT_SECONDS as PIECE_SECONDS
from volstore.http.limits.table import LARGE_INPUT as MUCH
from volstore.http.limits.table import LIGHT_BODY as QUICK
from volstore.http.limits.table import MANY_LINES
from volstore.http.limits.table import SMALL_BODY as SMALL
from volstore.http.limits.table import SMALL_INPUT as FEW

__all__ = ["FEW", "MANY_LINES", "MUCH", "PIECE_SECONDS", "QUICK", "SMALL", "Bodies", "Share", "apart"]
