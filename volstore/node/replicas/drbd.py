"""What a host sees of one of its copies. The states have the names that DRBD 8.4 gives them in /proc/drbd."""

from __future__ import annotations

from msgspec import Struct

# The states of the connection.

DOWN = "Unconfigured"
"""There is no device."""
STANDALONE = "StandAlone"
"""DRBD has no connection, and accepts none."""
CONNECTING = "WFConnection"
"""DRBD has no connection, and makes one by itself as soon as it can. This includes the passing states on the way."""
CONNECTED = "Connected"
BEFORE_SOURCE, BEFORE_TARGET = "WFBitMapS", "WFBitMapT"
"""The copies have met and differ. The resync begins when the source's handler agrees."""
SOURCE, TARGET = "SyncSource", "SyncTarget"
UNCONNECTED = (DOWN, STANDALONE, CONNECTING)

# The states of a disk.

DISKLESS = "Diskless"
INCONSISTENT = "Inconsistent"
"""A resync has begun to overwrite the disk."""
OUTDATED = "Outdated"
CONSISTENT = "Consistent"
"""The disk was attached anew, and DRBD doesn't know whether the peer has written since."""
UP_TO_DATE = "UpToDate"
UNKNOWN = "DUnknown"

# The handlers: programs that DRBD runs, and whose answer it waits for.

FENCE_PEER = "fence-peer"
"""DRBD asks whether a primary may write without its peer. The exit code 4 agrees, and 1 refuses."""
BEFORE_RESYNC = "before-resync-source"
"""DRBD asks whether it may overwrite the peer. The exit code 0 agrees, and 1 refuses."""


class Seen(Struct, frozen=True):
    """One look at a copy."""

    connection: str = DOWN
    primary: bool = False
    disk: str = DISKLESS
    peer_disk: str = UNKNOWN
    frozen: bool = False
    """Whether DRBD holds all reads and writes."""
    handler: str = ""
    """The handler that waits for the node agent's answer, or ""."""
    disk_works: bool = True
    """Whether the volume below DRBD could be attached. It matters only while DRBD is diskless."""
    users: bool = False
    """Whether any process uses the mount and hasn't got SIGKILL."""
    kernel_uses: bool = False
    """Whether the kernel itself uses the mount, as for an NFS export."""

    @property
    def connected(self) -> bool:
        return self.connection not in UNCONNECTED
