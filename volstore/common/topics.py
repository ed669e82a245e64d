"""The topics of the event stream, for its server and for the command line's help."""

TOPICS = (
    "ACLAuthMethod",
    "ACLBindingRule",
    "ACLPolicy",
    "ACLRole",
    "ACLToken",
    "Allocation",
    "CSIPlugin",
    "CSIVolume",
    "Class",
    "Fence",
    "FenceDevice",
    "HostVolume",
    "Namespace",
    "Node",
    "NodePool",
    "Operator",
    "SnapshotSchedule",
    "Standby",
    "VolumeOperation",
    "VolumeSnapshot",
)
