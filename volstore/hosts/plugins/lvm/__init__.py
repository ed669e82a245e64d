"""`volstore plugin lvm`: a CSI plugin whose volumes are logical volumes of one LVM volume group.

It calls LVM's and the file systems' own programs, and keeps all that it knows in names and tags of the group. A group
of one host has its volumes in a thin pool. A group that several hosts see has plain volumes, and a host changes it only
while it holds the group's lock, which the servers grant (group_lock.py). docs/setups/storage.md describes both.
"""

from volstore.protocol.plugin_properties import Properties

NAME = "lvm.csi.volstore"
# A shared volume group reserves and erases a volume's whole size, so volumes begin small and can be grown.
PROPERTIES = Properties(
    keeps_snapshots=True, probes_storage=True, reports_storage=True, default_size=2**30, host_key=f"{NAME}/pool"
)
