"""The events that `volstore run` and its node agent report to the registry about a service.

The words are stored in the log, so they never change.
"""

FAILED = "failed"
"""The command has ended with an error, or was stopped because a check failed."""
ENDED = "ended"
"""The command has ended by itself, with success."""
PASSED = "passed"
"""The standby can't mount the volume, and leaves its turn to the next standby."""
WELL = "well"
"""The service has run well for so long that its earlier failures can be forgotten."""
KEPT = "kept"
"""Something keeps the volume on this host, so the service can start here sooner than anywhere else."""
BLOCKED = "blocked"
"""It has long been this host's turn, and the service hasn't started. The same event without a text withdraws this."""
AILING = "ailing"
"""The volume's storage seems not to work on this host. The standbys then begin to test the storage from their hosts."""
STUCK = "stuck"
"""This host has tried to give the volume up, and can't."""
RECOVERED = "recovered"
"""This host is neither ailing nor stuck."""
REACHES, CUT_OFF = "reaches", "cut-off"
"""A standby has tested the storage, and either reaches it or is cut off from it."""

ALL = (FAILED, ENDED, PASSED, WELL, KEPT, BLOCKED, AILING, STUCK, RECOVERED, REACHES, CUT_OFF)
MOST_WAYS = 16
"""A report names at most so many ways to the storage (see linux/mounts/storage_ways.py)."""
MOST_VOLUMES = 32
"""A service may have at most so many volumes."""

UNWRITABLE_ATTRIBUTE = "volstore.unwritable"
"""A node has this attribute while its node agent can't write the record of a mount. The value says why."""
HIDING_ATTRIBUTE = "volstore.hiding_engines"
"""A node has this attribute while a local volume has the name of one of the registry's. The value names the engines."""
NO_NETDEV_ATTRIBUTE = "volstore.no_netdev"
"""A node has this attribute while its fstab or a mount unit has a volume without _netdev. The value says where."""
