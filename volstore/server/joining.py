"""How a new server becomes a member: it asks a member for the cluster's id, then asks to be added until it has a
vote."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Callable, Mapping, Sequence

import structlog

from cluster.api import LogError
from volstore.api.operator.cluster_admin import NewPeer
from volstore.http.server.members import MembersClient, MemberUnreachable

_RETRY_AFTER = 1.0
_LEARN_SECONDS = 5.0
_ADD_SECONDS = 40.0
"""More than a member takes to answer that we have not caught up yet."""

_log = structlog.get_logger("volstore.joining")


class Obstacles:
    """Logs what holds up joining: once, not at every attempt."""

    def __init__(self) -> None:
        self._last = ("", "")

    @property
    def reason(self) -> str:
        return self._last[1]

    def log(self, address: str, reason: str) -> None:
        if (address, reason) != self._last:
            self._last = address, reason
            _log.warning("join_waits", member=address, reason=reason)


def _headers() -> dict[str, str]:
    """The token of the command line's variable. Members with access control ask for a management token."""
    token = os.environ.get("VOLSTORE_TOKEN")
    return {"X-Nomad-Token": token} if token else {}


_CONFIGURATION = "/v1/operator/raft/configuration"


async def learn_cluster(addresses: Sequence[str], members: MembersClient) -> str:
    """The id of the cluster of the members at these HTTP addresses. Asks until one answers.

    Raises LogError if one refuses our token: asking again would change nothing.
    """
    obstacles = Obstacles()
    while True:
        for address in addresses:
            try:
                answer = await members.ask(address, _CONFIGURATION, headers=_headers(), seconds=_LEARN_SECONDS)
                if answer.status == 200:
                    return str(json.loads(answer.body)["ClusterID"])
                if answer.status in (401, 403):
                    now = "isn't one" if os.environ.get("VOLSTORE_TOKEN") else "isn't set"
                    raise LogError(
                        f"{address} doesn't let this server join: {answer.text}; VOLSTORE_TOKEN must be the secret of "
                        f"a management token, and {now}"
                    )
                obstacles.log(address, answer.text or f"it answered {answer.status}")
            except (MemberUnreachable, ValueError, KeyError, TypeError) as error:
                obstacles.log(address, str(error) or type(error).__name__)
        await asyncio.sleep(_RETRY_AFTER)


async def _introductions(address: str, members: MembersClient) -> dict[str, bytes]:
    """The members' names and disks, from the member at `address`. Raises MemberUnreachable, and ValueError, KeyError or
    TypeError for an invalid answer."""
    answer = await members.ask(address, _CONFIGURATION, headers=_headers(), seconds=_LEARN_SECONDS)
    if answer.status != 200:
        raise ValueError(answer.text or f"it answered {answer.status}")
    servers = [(str(server["Name"]), str(server["ID"])) for server in json.loads(answer.body)["Servers"]]
    # The log doesn't know this member's disk yet, so any disk may use the name.
    return {name: b"" if disk == name else bytes.fromhex(disk) for name, disk in servers}


async def ask_to_be_added(
    addresses: Sequence[str],
    peer: NewPeer,
    added: Callable[[], bool],
    members: MembersClient,
    introduce: Callable[[Mapping[str, bytes]], None],
    obstacles: Obstacles,
) -> None:
    """Ask the members to add `peer`, until `added` finds its vote in this server's own log. Before each try,
    `introduce` gets the members' names."""
    body = json.dumps(
        {
            "Address": peer.address,
            "Incarnation": peer.incarnation.hex(),
            "Level": peer.level,
            "Name": peer.name,
        }
    ).encode()
    headers = {**_headers(), "Content-Type": "application/json"}
    path = "/v1/operator/raft/peer"
    while not added():
        for address in addresses:
            try:
                introduce(await _introductions(address, members))
                answer = await members.ask(
                    address, path, method="PUT", headers=headers, body=body, seconds=_ADD_SECONDS
                )
                if answer.status == 200:
                    break
                obstacles.log(address, answer.text or f"it answered {answer.status}")
            except (MemberUnreachable, ValueError, KeyError, TypeError) as error:
                obstacles.log(address, str(error) or type(error).__name__)
        await asyncio.sleep(_RETRY_AFTER)
    _log.info("joined", name=peer.name)
