"""Facts about this node's host, as Nomad's agents give them: `/v1/agent/host` and `/v1/client/stats`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from volstore.core.errors import ApiError
from volstore.http.endpoints.views import encode
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import printable
from volstore.http.server.call import Call
from volstore.http.server.declaration import Local
from volstore.http.server.rights import Need

_KIB, _MIB = 1 << 10, 1 << 20
_NOT_OF_NODES = "volstore doesn't ask its nodes for figures of their hosts; without node_id, it tells its own"


def check_asked_here(call: Call, what: str, of_nodes: str) -> None:
    """Raises ApiError if the query names another server (`server_id`) or a node (`node_id`; `of_nodes` is the text).
    Nomad's agents forward such requests.
    """
    view = call.service.registry.cluster()
    if call.query.text("node_id"):
        raise ApiError(400, of_nodes)
    wanted = call.query.text("server_id")
    own = next((server for server in view.servers if server.name == view.name), None)
    names = {"", view.name, f"{view.name}.{view.region}", own.incarnation if own else ""}
    if wanted == "leader" and view.leader is not None:
        wanted = view.leader.name
    if wanted not in names:
        known = {server.name: server.http_address for server in view.servers}
        where = f" at {known[wanted]}" if known.get(wanted) else ""
        raise ApiError(400, f'this is {view.name}: ask "{printable(wanted, 64)}" itself for {what}{where}')


def _host(call: Call) -> Reply:
    """Without the environment and the hosts file: they reveal more than a diagnosis needs."""
    check_asked_here(call, "its host", _NOT_OF_NODES)
    disk, system = _disk(call.service.settings.data_dir), os.uname()
    body = {
        "AgentID": call.service.registry.cluster().name,
        "HostData": {
            "Disk": {disk["Mountpoint"]: {"DiskMB": disk["Size"] // _MIB, "UsedMB": disk["Used"] // _MIB}},
            "Environment": None,
            "Hosts": "",
            "Network": None,
            "OS": " ".join((system.sysname, system.release, system.version, system.machine)),
            "ResolvConf": "",
        },
    }
    return Reply(json=Json(encode(body)))


def _stats(call: Call) -> Reply:
    node_id = call.query.text("node_id")
    if node_id:
        raise ApiError(404, _NOT_OF_NODES)
    disk = _disk(call.service.settings.data_dir)
    body = {
        "AllocDirStats": disk,
        "CPU": None,  # processor load would need state between two requests
        "CPUTicksConsumed": 0,
        "DeviceStats": None,
        "DiskStats": [disk],
        "Memory": _memory(),
        "Uptime": int(float(Path("/proc/uptime").read_text().split()[0])),
    }
    return Reply(json=Json(encode(body)))


def _memory() -> dict[str, int]:
    """Bytes."""
    said = dict(line.split(":", 1) for line in Path("/proc/meminfo").read_text().splitlines())
    total, free, available = (int(said[name].split()[0]) * _KIB for name in ("MemTotal", "MemFree", "MemAvailable"))
    return {"Available": available, "Free": free, "Total": total, "Used": total - available}


def _disk(path: Path) -> dict[str, Any]:
    """The file system of `path`; sizes in bytes."""
    found = os.statvfs(path)
    size, free, available = (count * found.f_frsize for count in (found.f_blocks, found.f_bfree, found.f_bavail))
    used = size - free
    return {
        "Available": available,
        "Device": "",
        "InodesUsedPercent": _percent(found.f_files - found.f_ffree, found.f_files),
        "Mountpoint": str(path),
        "Size": size,
        "Used": used,
        "UsedPercent": _percent(used, used + available),
    }


def _percent(part: int, whole: int) -> float:
    return round(100 * part / whole, 2) if whole else 0.0


HOST = Local(
    name="agentHost",
    need=Need(area=("agent", "read")),
    summary="This node's host: its system, and the disk of its data",
    answer=dict[str, Any],
    parameters=("node_id", "server_id"),
    reply=_host,
)
STATS = Local(
    name="clientStats",
    need=Need(area=("node", "read")),
    summary="Size and use of the host's memory, and of the disk with this node's data",
    answer=dict[str, Any],
    parameters=("node_id",),
    statuses=(404,),
    reply=_stats,
)
