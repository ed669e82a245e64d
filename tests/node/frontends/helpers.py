"""Helpers that the tests of the node agent's front ends share."""

from __future__ import annotations

import json
import socket
from typing import Any

from tests.csi.fleet import Fleet, Host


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
