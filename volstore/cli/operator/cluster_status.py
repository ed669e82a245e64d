"""Prints what `volstore status` shows on a terminal: the problems, then hosts, storage, services, copies and backups.

Each part is left out if the token may not read it, or if the server is too old to have it.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Sequence
from typing import Any

from volstore.cli.operator.storage import show_storage
from volstore.cli.volumes import copy_states
from volstore.cli_common.output import ago, echo, failing, fields, table
from volstore.client import HttpError, SyncClient
from volstore.common.text import printable, without_node_ids
from volstore.protocol.volume_users import listed

_NOT_OFFERED = (403, 404, 405)
_MOST_ROWS = 12
"""A table has at most so many rows. Those that need attention come first."""
_MOST_EFFECTS = 4
_MOST_NAMED = 3
_ABNORMAL = "volume-abnormal"
_SAME_ADVICE = re.compile(r": start that host again, or, if that host is off for good: .*")
"""Each service of a dead host repeats the advice that the problem of its node gives."""

Row = dict[str, Any]


def show_cluster(client: SyncClient, servers: dict[str, str]) -> None:
    """`servers` has the state of each server in one word, by the server's name."""
    health = _offered(client, "health", "/v1/operator/health")
    _show_problems(health, _offered(client, "usage", "/v1/volumes/usage", namespace="*"))
    _show_hosts(servers, _offered(client, "nodes", "/v1/nodes", storage="true") or [])
    show_storage(client)
    _show_services(_offered(client, "services", "/v1/volumes/services", namespace="*") or [])
    _show_copies(_offered(client, "copies", "/v1/volumes/copies", namespace="*") or [])
    if lines := [*_volume_backups(client), *_registry_backup(health)]:
        echo()
        fields(lines)


def _offered(client: SyncClient, what: str, path: str, **parameters: str) -> Any:
    """Return the answer, or None if the server doesn't offer it to this token. Raises Failed."""
    with failing(f"querying {what}"):
        try:
            return client.get(path, **parameters)
        except HttpError as error:
            if error.status not in _NOT_OFFERED:
                raise
            return None


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def _of_full_volumes(usage: Row | None, details: Sequence[Row]) -> list[str]:
    """Word the warning about full volumes, for which health has no problem. As in the console, a volume that its plugin
    calls abnormal has a warning already, and isn't counted again."""
    if usage is None:
        return []
    abnormal = {(problem["Namespace"], problem["VolumeID"]) for problem in details if problem["Kind"] == _ABNORMAL}
    full = [(volume["Namespace"], volume["ID"]) for volume in usage["Fullest"] if volume["NearlyFull"]]
    names = [_name(*key) for key in full if key not in abnormal]
    count = usage["NearlyFull"] - (len(full) - len(names))
    if not count:
        return []
    some = ", ".join(names[:_MOST_NAMED]) + (", …" if count > _MOST_NAMED else "")
    subject = f"volume {some} is" if count == 1 else f"{count} volumes ({some}) are"
    return [f"{subject} at least 90% full: delete files, or see volstore volume expand --help"]


def _show_problems(health: Row | None, usage: Row | None) -> None:
    if health is None:
        echo("Problems aren't shown, because your token may not read the cluster's health.")
        return
    warnings = set(health.get("Warnings", ()))
    # An older server doesn't group the problems by their causes.
    causes = health.get("Causes") or [{"Text": text, "Effects": ()} for text in (*health["Problems"], *warnings)]
    for text in _of_full_volumes(usage, health.get("Details", ())):
        warnings.add(text)
        causes.append({"Text": text, "Effects": ()})
    warned = sum(cause["Text"] in warnings for cause in causes)
    verdict = _counted(len(causes) - warned, "problem") if len(causes) > warned else "No problems"
    echo(verdict + (f", {_counted(warned, 'warning')}" if warned else "") + (":" if causes else "."))
    show_causes(health, sorted(causes, key=lambda cause: cause["Text"] in warnings), warnings, _MOST_EFFECTS)


def show_causes(health: Row, causes: Sequence[Row], warnings: Collection[str] = (), most: int | None = None) -> None:
    """Print each cause, and below it at most `most` lines of its effects."""
    for cause in causes:
        echo(f"* {'warning: ' if cause['Text'] in warnings else ''}{_plain(cause['Text'])}")
        lines = _effect_lines([health["Details"][position] for position in cause["Effects"]])
        for line in lines[:most]:
            echo(f"  - {line}")
        if most is not None and lines[most:]:
            echo(f"  - {len(lines) - most} more: see volstore operator health")


def _effect_lines(effects: Sequence[Row]) -> list[str]:
    """What concerns data comes before what concerns servers. Many volumes with the same kind of effect get one line."""
    has_advice = any(effect["Kind"] == "node-down" for effect in effects)
    by_kind: dict[str, list[str]] = {}
    for effect in sorted(effects, key=lambda effect: effect["Kind"] == "server"):
        text = _SAME_ADVICE.sub("", effect["Text"]) if has_advice else effect["Text"]
        by_kind.setdefault(effect["Kind"], []).append(_plain(text))
    lines = []
    for kind, texts in by_kind.items():
        is_many = kind != "server" and len(texts) > _MOST_EFFECTS
        lines += [f"{texts[0]} (more like this: see volstore operator health --json)"] if is_many else texts
    return lines


def _plain(text: str) -> str:
    return printable(without_node_ids(text))


def _short_table(headers: Sequence[str], rows: Sequence[Sequence[object]], whole_list: str) -> None:
    echo()
    table(headers, rows[:_MOST_ROWS])
    if len(rows) > _MOST_ROWS:
        echo(f"{len(rows) - _MOST_ROWS} more: see {whole_list}")


def _show_hosts(servers: dict[str, str], nodes: list[Row]) -> None:
    """A machine that is a server and a node under one name has one row."""
    rows = []
    for node in nodes:
        name, storage = node["Name"] or node["ID"], node.get("Storage") or {}
        is_draining = node["Drain"] and node["Status"] != "down"
        state = "fenced" if storage.get("Fenced") else "draining" if is_draining else node["Status"]
        rows.append((name, servers.get(name, "-"), state, storage.get("Volumes", 0) + storage.get("HostVolumes", 0)))
    named = {row[0] for row in rows}
    rows += [(name, state, "-", "-") for name, state in servers.items() if name not in named]
    rows.sort(key=lambda row: (row[1] in ("-", "leader", "alive") and row[2] in ("-", "ready"), row[1] == "-", row[0]))
    _short_table(["Host", "Server", "Node", "Volumes"], rows, "volstore node status")


def _show_services(services: list[Row]) -> None:
    rows = []
    for service in sorted(services, key=lambda service: (service["State"] == "running", not service["Problems"])):
        holders = [standby["NodeName"] for standby in service["Standbys"] if standby["State"] == "holding"]
        waiting = [
            standby["NodeName"] + (" (can't take over)" if standby["Obstacle"] else "")
            for standby in service["Standbys"]
            if standby["State"] != "holding"
        ]
        rows.append([_label(service), service["State"], listed(holders) or "-", listed(waiting) or "-"])
    if rows:
        _short_table(["Service on volume", "State", "Host", "Standbys"], rows, "the console, with volstore ui")


def _show_copies(volumes: list[Row]) -> None:
    """Volumes whose copies are on the same hosts and in the same states share a row."""
    alike: dict[str, list[str]] = {}
    for name, copies in copy_states.rows(sorted(volumes, key=copy_states.is_safe)):
        alike.setdefault(copies, []).append(name)
    if rows := [(listed(names), copies) for copies, names in alike.items()]:
        _short_table(copy_states.HEADERS, rows, "volstore volume copy list")


def _label(row: Row) -> str:
    return _name(row["Namespace"], row["VolumeID"])


def _name(namespace: str, volume_id: str) -> str:
    return volume_id if namespace == "default" else f"{namespace}/{volume_id}"


def _volume_backups(client: SyncClient) -> list[tuple[str, str]]:
    """Say how old the data would be after a restore, at worst, and which volumes couldn't be restored at all."""
    plans = _offered(client, "backups", "/v1/volumes/backups/schedules", namespace="*")
    found = _offered(client, "volumes", "/v1/volumes/find", namespace="*", per_page="1")
    if plans is None or found is None or not (total := found["Counts"]["All"]):
        return []
    if not plans:
        return [("Volume backups", "none; see volstore volume backup setup --help")]
    scheduled = [plan for plan in plans if plan["Every"]]
    saved = [plan for plan in plans if plan["Last"] and plan["Last"]["State"] != "damaged"]
    lines = [("Volume backups", f"{len(saved)} of {_counted(total, 'volume')} backed up")]
    # A single backup of a volume without a schedule would be the oldest for ever, and hide a schedule that is late.
    if regular := [plan for plan in saved if plan["Every"]] or saved:
        oldest = min(regular, key=lambda plan: plan["Last"]["Time"])
        age = ago(oldest["Last"]["Time"] * 10**9, time.time())
        lines.append(("Oldest backup", f"{age} (the last one of {_label(oldest)})"))
    for title, some in (
        ("No backup yet", [plan for plan in scheduled if not plan["Last"]]),
        ("Damaged", [plan for plan in plans if plan["Last"] and plan["Last"]["State"] == "damaged"]),
        ("Inconsistent", [plan for plan in saved if plan["Last"]["State"] == "inconsistent"]),
    ):
        if some:
            lines.append((title, listed([_label(plan) for plan in some])))
    if total > len(scheduled):
        lines.append(("No schedule", _counted(total - len(scheduled), "volume")))
    return lines


def _registry_backup(health: Row | None) -> list[tuple[str, str]]:
    """A server knows the backups that it made since it started, and the leader also those of the schedule."""
    if health is None:
        return []
    servers = [member["Node"] for member in health["Nodes"] if member["Node"]]
    times = [when for one in servers for when in (one.get("last_backup"), (one.get("schedule") or {}).get("last"))]
    last = max(filter(None, times), default=0)
    return [("Registry backup", ago(int(last * 1e9), time.time()) if last else "none since the servers started")]
