"""`volstore plugin dir`: the CSI plugin for a folder on one host's disk, or for a folder that all hosts share.

A volume is a directory, shown by a bind mount, or a file, shown as a loop device. The plugin is a process of its own,
and knows nothing of the registry and the node agent.
"""

from volstore.protocol.plugin_properties import Properties

NAME = "dir.csi.volstore"
PROPERTIES = Properties(
    keeps_snapshots=True,
    probes_storage=True,
    never_shrinks=True,
    reports_storage=True,
    finds_copies=True,
    default_size=0,
    host_key=f"{NAME}/node",
)
