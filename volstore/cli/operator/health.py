"""`volstore operator health`: every node, upcoming maintenance, and all problems."""

from __future__ import annotations

from datetime import datetime
from typing import Any

import click

from volstore.cli.common.arguments import SingleDash, output_options, reading
from volstore.cli.common.output import Failed, Form, echo, failing, fields, table
from volstore.client import SyncClient
from volstore.common.text import printable
from volstore.common.units import format_duration


@click.command(cls=SingleDash, examples=["volstore operator health", "volstore operator health -watch"])
@output_options
@reading
def health(client: SyncClient, form: Form) -> None:
    """Show the state of every server and all problems (exit code 1 if there are any).

    The problems are those of servers, backups, nodes, plugins and mounts. The console shows the same list.

    \b
    Applied  the last entry of the log that the node has applied
    Lag      the entries of the leader that it lacks
    Index    the registry's index, as in X-Nomad-Index; it may differ from Applied
    Digest   a hash of the registry: equal on nodes with the same Index
    Sync     how long its disk took for the last write
    """
    with failing("querying health"):
        found = client.get("/v1/operator/health")
    if not form.prints(found):
        _show_health(found)
    if not found["Healthy"]:
        count = len(found["Problems"])
        raise Failed(f"{count} problems" if count != 1 else "1 problem")


def _show_health(found: dict[str, Any]) -> None:
    lags = {
        peer["server"]["name"]: peer["lag"]
        for one in found["Nodes"]
        if (node := one["Node"]) and node["role"] == "leader"
        for peer in node["peers"]
    }
    rows = []
    for one in found["Nodes"]:
        node = one["Node"]
        if node is None:
            rows.append([one["Name"], "failed", *[None] * 8])
            continue
        rows.append(
            [
                node["name"],
                node["role"],
                node["term"],
                node["applied_index"],
                lags.get(node["name"]),
                node["fsm_index"],
                node["digest"][:12],
                f"{node['disk_free_bytes'] / (1 << 30):.1f} GiB",
                format_duration(round(node["last_sync_seconds"], 4)),
                node["version"],
            ]
        )
    table(["Node", "Role", "Term", "Applied", "Lag", "Index", "Digest", "Disk free", "Sync", "Version"], rows)
    echo()
    if nodes := [one["Node"] for one in found["Nodes"] if one["Node"]]:
        fields(_care(nodes))
        echo()
    if found["Healthy"]:
        spare = found["FailureTolerance"]
        echo(f"No problems; {f'{spare} of the voters' if spare else 'no voter'} may fail.")
    for problem in found["Problems"]:
        echo(f"* {printable(problem)}")


def _care(nodes: list[dict[str, Any]]) -> list[tuple[str, str]]:
    """Show certificates, keys and backups. Older nodes don't report all of them."""
    ends = [(days, node["name"]) for node in nodes if (days := node.get("certificate_days")) is not None]
    saved = [(when, node["name"]) for node in nodes if (when := node.get("last_backup")) is not None]
    (days, first), (when, last) = min(ends, default=(0, "")), max(saved, default=(0, ""))
    backup = f"{datetime.fromtimestamp(when):%Y-%m-%d %H:%M:%S} (by {last})" if last else "none since the nodes started"
    end = f"in {days:.0f} days" if days > 0 else f"{-days:.0f} days ago"
    return [
        ("Certificates end", f"{end} ({first})" if first else "there are none"),
        ("Key of data", _keys(nodes, "data_key")),
        ("Key of backups", _keys(nodes, "backup_key")),
        ("Last backup", backup),
    ]


def _keys(nodes: list[dict[str, Any]], field: str) -> str:
    """The name of the nodes' common key, or each node's own."""
    keys = {node["name"]: node.get(field) or "not encrypted" for node in nodes}
    if len(set(keys.values())) == 1:
        return next(iter(keys.values()))
    return ", ".join(f"{key} ({name})" for name, key in keys.items())
