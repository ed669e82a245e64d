"""`volstore plugin replicated`: a CSI plugin whose volumes have two copies, on the own disks of two hosts.

The servers decide where the copies lie, and the node agents run DRBD (volstore/registry/core/replicas/README.md). This
plugin has the layers below and above DRBD: the logical volumes of this host's copies, and the file system on DRBD's
device. It learns from the node agent's notes what it may do with such a device (volstore/protocol/replica_notes.py).

The node agent makes three calls that aren't CSI's. All can be repeated.

- `ProvideCopy` makes, activates and grows a copy's logical volumes, and succeeds only if they work now. NOT_FOUND says
  that the storage works and lacks the copy. FAILED_PRECONDITION says that the storage has failed, is full or is absent.
  UNAVAILABLE and ABORTED give no verdict, because the host is still starting or is busy.
- `RemoveCopy` removes them.
- `FormatDisk` makes the file system of a blank disk.
"""

from volstore.protocol.plugin_properties import Properties

NAME = "replicated.csi.volstore"
PLUGIN_ID = "replicated"
POOL_KEY = f"{NAME}/pool"
PROPERTIES = Properties(reports_storage=True, default_size=2**30, thin_copies=True)
"""Each host adds its address as `replicates_on`."""
