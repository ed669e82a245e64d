"""Helpers that the tests of the node agent's front ends share."""

import json
import socket
from pathlib import Path
from typing import Any

from tests.hosts.csi.fleet import Fleet, Host


def steps(host: Host, **request: Any) -> list[str]:
    """The texts of the agent's lines."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(100)
        client.connect(str(host.socket))
        client.sendall(json.dumps(request).encode() + b"\n")
        with client.makefile() as lines:
            return [said.get("Text") or said.get("Failed") or "" for said in map(json.loads, lines)]


def allocations(fleet: Fleet, host: Host) -> list[dict[str, Any]]:
    return list(fleet.ask("GET", f"/v1/node/{host.id}/allocations"))


def run_hold(host: Host, do: str = "hold", id: str = "one", **fields: Any) -> str:
    """The last text of the answer. The hold belongs to this process."""
    said = steps(host, **{"Do": do, "Kind": "run", "ID": id, "Volume": "db1", "Wait": 60} | fields)
    return next(text for text in reversed(said) if text)


def mount(host: Host, path: Path, options: str = "defaults") -> tuple[int, str, str]:
    path.mkdir(exist_ok=True)
    return host.run("node", "mount-helper", "db1", str(path), "-n", "-o", options)


def umount(host: Host, path: Path) -> tuple[int, str, str]:
    return host.run("node", "umount-helper", str(path), "-n")
