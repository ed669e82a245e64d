"""Old names, until their last users have moved."""

from functools import partial

from volstore.http.limits import capacity
from volstore.http.limits.scheduler import Scheduler

Outgoing = partial(capacity.Outgoing, Scheduler().send)
