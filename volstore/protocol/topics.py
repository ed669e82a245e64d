"""The topics of the event stream. They are listed here because both the server and the command line's help need
them."""

TOPICS = (
    "ACLAuthMethod",
    "ACLBindingRule",
    "ACLPolicy",
    "ACLRole",
    "ACLToken",
    "Allocation",
    "BackupTarget",
    "CSIPlugin",
    "CSIVolume",
    "Class",
    "Fence",
    "FenceDevice",
    "HostVolume",
    "KeptVolume",
    "Namespace",
    "Node",
    "NodePool",
    "Operator",
    "SnapshotSchedule",
    "Standby",
    "VolumeBackup",
    "VolumeFacts",
    "VolumeOperation",
    "VolumeSnapshot",
)
