"""`volstore operator restart-plan`: restarts all nodes, one after the other, so that no request fails."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

import click

from volstore.cli.common.arguments import SingleDash, connected
from volstore.cli.common.output import Failed, complain, echo, failing, table
from volstore.client import ClientError, SyncClient, members_of
from volstore.common.quorum import in_restart_order, majority
from volstore.common.text import host_and_port

_LOOK_EVERY = 0.5
_QUIET = 30.0
"""Seconds after which a wait is explained."""


@click.command(
    "restart-plan",
    cls=SingleDash,
    examples=[
        "volstore operator restart-plan",
        "volstore operator restart-plan --run 'ssh root@$HOST systemctl restart volstore'",
    ],
)
@click.option("--run", metavar="COMMAND", help="Restart each node by this shell command, which finds $NODE and $HOST.")
@click.option("--timeout", metavar="SECONDS", type=click.FloatRange(min=1), default=600.0, show_default=True)
@connected
def restart_plan(client: SyncClient, run: str | None, timeout: float) -> None:
    """Print the order in which to restart the nodes: followers first, the leader last. --run also restarts them:
    COMMAND restarts one node. Before the next one, all restarted nodes must run as new processes and have caught
    up, and the others must be a majority; --timeout limits the wait for that. The leader transfers its leadership
    before its turn.
    """
    with failing("querying the cluster"):
        members = members_of(client)
        found = client.get("/v1/operator/health")
    _refuse_the_first_release(found)
    order = in_restart_order([one["Name"] for one in found["Nodes"]], _leader(found))
    # The HTTP address of a member that is away may be unknown.
    hosts = {server["name"]: host_and_port(server["raft_address"])[0] for server in _servers(found)}
    hosts |= {name: urlsplit(member.connection.address).hostname or "" for name, member in members.items()}
    if risk := risk_of_restarting(found, order[0]):
        raise Failed(risk)
    if run is None:
        rows = [[step, name, hosts.get(name), _before(found, name)] for step, name in enumerate(order, 1)]
        table(["Step", "Node", "Host", "Before"], rows)
        return
    restarted: dict[str, float | None] = {}
    for name in order:
        others = [member for other, member in members.items() if other != name]
        answering, health = _wait(others, name, restarted, timeout)
        restarted[name] = _started(health, name)
        if _leader(health) == name:
            with failing("transferring leadership"):
                answering.request("PUT", "/v1/operator/raft/transfer-leadership", {})
        echo(f"Restarting {name}")
        environment = {**os.environ, "NODE": name, "HOST": hosts.get(name, "")}
        if code := subprocess.run(run, shell=True, stdin=subprocess.DEVNULL, env=environment, check=False).returncode:
            raise Failed(
                f"the command for {name} failed with exit code {code}, and no other node was restarted after it"
            )
    _wait(list(members.values()), "", restarted, timeout)
    echo("All nodes were restarted, and have caught up")


def _refuse_the_first_release(health: dict[str, Any]) -> None:
    """Its servers don't say whether they have caught up. Raises Failed."""
    if old := [one["Name"] for one in health["Nodes"] if one["Node"] and "caught_up" not in one["Node"]]:
        raise Failed(
            f"the first release runs on {', '.join(old)}, and can't run beside this version. Save a backup, stop all "
            "servers, upgrade them, and start them again. Before its start, a server with an encryption key needs: "
            "volstore operator encrypt --encryption-key-file FILE DATA_DIR"
        )


def risk_of_restarting(health: dict[str, Any], name: str, restarted: Collection[str] = ()) -> str:
    """The reason why the node `name` ("": none) must not be restarted now, after those in `restarted`; "" if it may be.

    `health` is the answer of `/v1/operator/health`.
    """
    away = {one["Name"]: why for one in health["Nodes"] if (why := _why_away(one))}
    for other in restarted:
        if other in away:
            return f"{other} {away[other]}"
    if not _leader(health):
        return "no node leads"
    voters = {server["name"] for server in _servers(health) if server["voter"]}
    left, needed = len(voters - away.keys() - {name}), majority(len(voters))
    if left >= needed:
        return ""
    reasons = "".join(f"; {other} {why}" for other, why in away.items())
    return f"without {name} there would be {left} of {len(voters)} voters, and writes need {needed}{reasons}"


def _servers(health: dict[str, Any]) -> list[dict[str, Any]]:
    return [peer["server"] for one in health["Nodes"] if one["Node"] for peer in one["Node"]["peers"]]


def _started(health: dict[str, Any], name: str) -> float | None:
    """None for a node that is away, or of an older build."""
    return next((one["Node"].get("started") for one in health["Nodes"] if one["Name"] == name and one["Node"]), None)


def _not_restarted(health: dict[str, Any], restarted: Mapping[str, float | None]) -> str:
    """A command such as `reboot` returns before its node stops. The old process must not pass for the new one."""
    for name, started in restarted.items():
        if started is not None and _started(health, name) == started:
            return f"{name} still runs as before the command"
    return ""


def _leader(health: dict[str, Any]) -> str:
    return next((one["Name"] for one in health["Nodes"] if one["Node"] and one["Node"]["role"] == "leader"), "")


def _why_away(one: dict[str, Any]) -> str:
    node = one["Node"]
    if node is None:
        return f"does not answer: {one['Why']}"
    if node["fault"]:
        return f"acknowledges nothing: {node['fault']}"
    return "" if node["caught_up"] else "has not caught up yet"


def _before(health: dict[str, Any], name: str) -> str:
    if name == _leader(health):
        return "volstore operator raft transfer-leadership"
    return "wait until all others are healthy"


def _wait(
    asked: Sequence[SyncClient], name: str, restarted: Mapping[str, float | None], timeout: float
) -> tuple[SyncClient, dict[str, Any]]:
    """Wait until `name` may be restarted. Returns the client of the member that confirmed it, and its health report.
    `restarted`: when the processes began that were to be restarted. Raises Failed."""
    until, turn, said = time.monotonic() + timeout, 0, ""
    while True:
        member = asked[turn % len(asked)]
        try:
            health = member.get("/v1/operator/health")
            risk = risk_of_restarting(health, name, restarted) or _not_restarted(health, restarted)
            if not risk:
                return member, health
        except ClientError as error:
            risk = str(error)
        if risk != said and time.monotonic() > until - timeout + _QUIET:
            complain(f"Waiting: {risk}")
            said = risk
        if time.monotonic() > until:
            raise Failed(f"the next restart waited for more than {timeout:g} s: {risk}")
        turn += 1
        time.sleep(_LOOK_EVERY)
