"""The way back for a server that a takeover has retired: it sets its data aside, and joins the successor as a
learner."""

import time
from pathlib import Path

from volstore.agent.config import AgentConfig
from volstore.client import Connection, SyncClient
from volstore.common import other_servers
from volstore.common.addresses import host_and_port, join_address
from volstore.registry.server import offline
from volstore.setup.joining import urls
from volstore.terminal.output import Failed, echo, failing


def retirers(config: AgentConfig) -> dict[str, str]:
    """Return the Raft addresses, by name, of the cluster that has retired this server, if any. Raises Failed."""
    try:
        return offline.retired_by(config.data_dir)
    except offline.OfflineError as error:
        raise Failed(f"Error: {error}") from None


def successor_of(config: AgentConfig, secret: str, ca: Path) -> list[str]:
    """Return the HTTP addresses of the cluster that has retired this server, or none if it isn't retired. Raises Failed
    if that cluster has no leader, because the data must stay where it is until the server can really join."""
    if not (members := retirers(config)):
        return []
    # After an override, the successor's servers weren't this server's fellows, so it hasn't noted their addresses.
    noted = other_servers.read(config.data_dir)
    addresses = [noted.get(name) or _http_address(raft_address) for name, raft_address in members.items()]
    with failing("asking the cluster that has taken over"):
        client = SyncClient(Connection(",".join(urls(addresses)), secret, cacert=str(ca)), patience=0)
        client.get("/v1/acl/token/self")
    return addresses


def _http_address(raft_address: str) -> str:
    """Setup gives Raft the port after that of HTTP."""
    host, port = host_and_port(raft_address)
    return join_address(host, port - 1)


def set_aside(data: Path) -> None:
    aside = data.with_name(f"{data.name}-retired-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}")
    data.rename(aside)
    echo(f"Moved the retired data to {aside}. It has secrets, so delete it when you need it no longer")
