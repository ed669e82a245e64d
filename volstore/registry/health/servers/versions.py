"""Finds the processes that still run an older version of volstore than another process of the cluster."""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from volstore.common.text import shortened
from volstore.protocol.versions import ATTRIBUTE, OLDEST, is_too_old, numbers
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.standbys.rows import HOLDING, CheckedStandby, Standby
from volstore.registry.core.state import State
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare, label
from volstore.registry.health.servers.status import ServerStatus

OLDER_VERSION = declare("older-version", NOTICE, "A process runs an older version of volstore than others.", IN_TEXT)
UNSUPPORTED_VERSION = declare(
    "unsupported-version", PROBLEM, "A node agent is too old for the servers, and gets no work.", IN_TEXT
)
_AGENT = "the node agent"
_OWN_PLUGINS = ".csi.volstore"
"""The names of volstore's own plugins end like this."""
_WITHOUT_FINDINGS = "0.7 or older"
"""A run that has outlasted an upgrade with all servers stopped may be so old that it reports nothing."""
_REPORT_SECONDS = 30
"""A `volstore run` reports its findings within this time after it has joined its queue."""
_PLAIN_ID = re.compile(r"[A-Za-z0-9_.-]+")


class _Process(NamedTuple):
    host: str
    node_id: str
    what: str
    version: str


def of_versions(state: State, servers: Sequence[ServerStatus], now: int) -> Iterator[Problem]:
    """Yield an entry for each host, and one for each `volstore run`. `now` is a date, in nanoseconds since 1970."""
    processes = [_Process(server.name, "", "the server", server.version) for server in servers] + list(_on_nodes(state))
    newest = max((process.version for process in processes), key=numbers, default="")

    def is_older(version: str) -> bool:
        return () < numbers(version) < numbers(newest)

    by_host: dict[str, list[_Process]] = {}
    for process in processes:
        if is_older(process.version):
            by_host.setdefault(process.host, []).append(process)
    for host, old in sorted(by_host.items()):
        if agent := next((one for one in old if one.what == _AGENT and is_too_old(one.version)), None):
            # The package refuses while an old server runs on the host. A server that is turned away tells no version.
            has_old_server = any(one.name == host and numbers(one.version) < numbers(OLDEST) for one in servers)
            units = ("volstore " if has_old_server else "") + "volstore-node"
            text = (
                f"{host} runs the node agent of {_shown(agent.version)}, which gets no work, because the servers need "
                f"{OLDEST} or later. Its volumes stay mounted, but can't move. On {host}, run `systemctl stop "
                f"{units}`, install {_shown(newest)}, and run `systemctl start {units}`"
            )
            yield Problem(UNSUPPORTED_VERSION, text, agent.node_id, subject=host)
            continue
        text = (
            f"{host} still runs {' and '.join(f'{one.what} of {_shown(one.version)}' for one in old)}, while others "
            f"have {_shown(newest)}. Install the new version there. If it is installed, run `volstore setup restart` "
            f"on {host}"
        )
        yield Problem(OLDER_VERSION, text, old[-1].node_id, subject=host)
    # A run is restarted only after its host is upgraded.
    old_agents = {one.node_id for old in by_host.values() for one in old if one.what == _AGENT}
    for row in state.standbys.rows:
        if row.node_id not in old_agents and is_older(version := _version_of(row, now)):
            yield _of_run(state, row, version)


def _shown(version: str) -> str:
    return shortened(version, 40)


def _on_nodes(state: State) -> Iterator[_Process]:
    for node in state.nodes():
        if node.status != "down" and (version := reported(node).attributes.get(ATTRIBUTE)):
            host = node_name(state, node.id)
            yield _Process(host, node.id, _AGENT, version)
            for id, plugin in sorted((node.controller_plugins | node.node_plugins).items()):
                if plugin.provider.endswith(_OWN_PLUGINS):
                    yield _Process(host, node.id, f"the plugin {id}", plugin.provider_version)


def _version_of(row: Standby, now: int) -> str:
    """Return "" while the version isn't known yet."""
    if isinstance(row, CheckedStandby):
        return row.findings.version
    return _WITHOUT_FINDINGS if abs(now - row.since) >= _REPORT_SECONDS * 10**9 else ""


def _of_run(state: State, row: Standby, version: str) -> Problem:
    key, host = (row.namespace, row.volume_id), node_name(state, row.node_id)
    cure = "restart that process"
    if _PLAIN_ID.fullmatch(row.volume_id):  # Other names are escaped in the name of a unit.
        cure = f"run `systemctl restart volstore-run-{label(key).replace('/', ':')}` on {host}, or {cure} by hand"
    when = "That stops or moves the service, so do it last" if row.state == HOLDING else "The service goes on meanwhile"
    text = (
        f"the service on volume {label(key)} still has a process of {_shown(version)} on {host}. Once the new version "
        f"is installed there, {cure}. {when}"
    )
    return Problem(OLDER_VERSION, text, row.node_id, "", *key, f"{label(key)}/{row.node_id}")
