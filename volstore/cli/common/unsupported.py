"""Nomad's commands and flags that volstore doesn't have, and alternatives. Imported only when somebody uses one."""

from __future__ import annotations

_SCHEDULED = "volstore runs nothing: a scheduler does, and reports its allocations (volstore node report)"

INSTEAD_OF_FLAGS = {
    "--ui": "volstore ui opens the console",
    "monitor --log-include-location": "lines of this log don't say where in the program they are from",
    "monitor --node-id": "node agents keep their logs on their hosts",
    "node status --stats": "agents report the resources of their hosts, not their use",
    "volume delete --secret": "volstore deletes no CSI volume at its provider; volstore volume deregister forgets one",
}
INSTEAD = {
    "alloc": _SCHEDULED,
    "deployment": _SCHEDULED,
    "eval": _SCHEDULED,
    "job": _SCHEDULED,
    "node config": "the servers of a node agent are in its configuration: volstore node run -h",
    "node meta": (
        "a node's metadata is `meta` in the configuration of its agent; volstore node status -verbose shows it"
    ),
    "system gc": "it happens by itself every minute; to have it now: volstore operator api -X PUT /v1/system/gc",
    "volume list": "volstore volume status lists them",
    "volume snapshot": (
        "volstore asks no storage provider for anything: make the snapshot with the provider's own tools; a volume "
        "that was made from one is registered with its snapshot_id"
    ),
}
