"""Every operation of the API, and a valid body for each."""

from __future__ import annotations

from typing import Any

from tests.http.conftest import stub, volume
from tests.http.routes import API

ALL_OPERATIONS = [(route, method, endpoint) for route in API for method, endpoint in route.endpoints.items()]
HOST_VOLUME = "11111111-0000-4000-8000-000000000000"
BODIES: dict[str, Any] = {
    "registerVolumes": {"Volumes": [volume("v")]},
    "createVolume": volume(
        "v",
        RequestedCapacityMin=1,
        RequestedCapabilities=[{"AccessMode": "multi-node-multi-writer", "AttachmentMode": "file-system"}],
    ),
    "expandVolume": {"RequestedCapacityMin": 1},
    "createSnapshot": {"Snapshots": [{"SourceVolumeID": "v", "Name": "s"}]},
    "renewLease": {"Attempt": 1},
    "reportExpansion": {"PluginID": "plugin-id1", "ExternalID": "v", "CapacityBytes": 1},
    "putVolumes": {"Volumes": [volume("v")]},
    "reportNode": {"Name": "v", "CSINodePlugins": {"plugin-id1": {"Healthy": True}}},
    "setNodeStatus": {"Status": "ready"},
    "search": {"Prefix": "v"},
    "parseVolumeFile": {"Source": 'id = "v"\ntype = "csi"'},
    "fuzzySearch": {"Text": "vv"},
    "putNamespace": {"Description": "d"},
    "putNamedNamespace": {"Name": "v"},
    "reportAllocation": stub("v"),
    "reportAllocations": {"Allocations": [stub("v"), stub("w")]},
    "claimVolume": {"AllocationID": "v", "Mode": "write"},
    "reportAttachments": {"BootID": "b", "WorkIndex": 1},
    "reportService": {"VolumeID": "v", "Event": "well"},
    "reportStanding": {"VolumeID": "v", "RunID": "run"},
    "joinQueue": {"VolumeID": "v", "BootID": "b", "RunID": "r"},
    "reportRefusedUses": {"BootID": "b"},
    "createAtFirstUse": {"Class": "none"},
    "drawTicket": {"ID": "t", "Group": "g", "GroupName": "vg", "InUse": True},
    "moveVolume": {"NodeID": "v"},
    "reportUsage": {"Volumes": [{"PluginID": "p", "ExternalID": "v", "Usage": {"UsedBytes": 1}}]},
    "reportStorage": {"PluginID": "p", "Name": "/srv", "Limits": [{"Kind": "space", "Used": 1, "Available": 1}]},
    "reportConditions": {"Volumes": [{"PluginID": "p", "ExternalID": "v", "Condition": "worn"}]},
    "reportOutcome": {"Attempt": 1, "Code": "OK"},
    "putFenceDevice": {"Program": "fence_apc"},
    "addFenceDevice": {"Program": "fence_wti", "Group": 2},
    "requestPowerOff": {"Reason": "r"},
    "reportAgentState": {"State": "running"},
    "reportFenceCheck": {"NodeID": "v", "Revision": 1, "Result": "on"},
    "reportFenceOutcome": {"Attempt": 1, "Result": "off"},
    "pauseFailover": {"Paused": True},
    "setVolumeFailover": {"Failover": "automatic"},
    "fenceNode": {"Reason": "r", "Force": True},
    "createHostVolume": {"Volume": {"Name": "new"}},
    "registerHostVolume": {"Volume": {"Name": "new", "NodeID": "v", "HostPath": "/srv/v"}},
    "reportHostVolume": {"ID": HOST_VOLUME, "Path": "/srv/v"},
    "drainNode": {"DrainSpec": {"Deadline": 0}},
    "setNodeEligibility": {"Eligibility": "ineligible"},
    "setUpBackups": {"Target": "/backups"},
    "scheduleBackups": {"Every": "6h"},
    "restoreVolumeBackup": {"Backup": "v"},
    "moveVolumeByCopy": {"NodeID": "v"},
    "revertVolume": {"Snapshot": "monday"},
    "setVolumeFacts": {"Protected": None},
    "putSnapshotSchedule": {"Every": "6h", "Keep": "7d"},
    "planClass": {"PluginID": "p"},
    "putClass": {"PluginID": "p"},
    "putNodePool": {"Description": "d"},
    "setHistoryBounds": {"Days": 7},
    "putNamedNodePool": {"Name": "v"},
}
