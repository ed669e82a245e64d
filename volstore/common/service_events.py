"""The words in which `volstore run`, its node agent and the registry speak of a service. They are stored in the log."""

FAILED = "failed"
"""The command has ended with an error, or was stopped because a check failed."""
ENDED = "ended"
"""The command has ended by itself, with success."""
PASSED = "passed"
"""The standby can't mount the volume, and leaves its turn to the next."""
WELL = "well"
"""The service has run well for long enough to forget its failures."""
KEPT = "kept"
"""Something keeps the volume on this host, so the service can start here sooner than anywhere else."""
BLOCKED = "blocked"
"""It has long been this host's turn, and the service hasn't started. Without a text: that is over."""
AILING = "ailing"
"""The volume doesn't work on this host. The standbys begin to look at the storage."""
STUCK = "stuck"
"""This host has tried to give the volume up, and can't."""
RECOVERED = "recovered"
"""This host is neither ailing nor stuck."""
REACHES, CUT_OFF = "reaches", "cut-off"
"""What a standby has found when it looked at the storage."""

ALL = (FAILED, ENDED, PASSED, WELL, KEPT, BLOCKED, AILING, STUCK, RECOVERED, REACHES, CUT_OFF)
MOST_WAYS = 16
"""The most ways to the storage that a report names (linux/storage_ways.py)."""
MOST_VOLUMES = 32
"""The most volumes of one service."""
