"""Repairs of differences between nodes and the registry: `volstore node adopt`, `cancel` and `hosts-checked`."""

from __future__ import annotations

from pathlib import Path

import click

from volstore.cli.attachments.mount import ask, socket_option
from volstore.cli.common.arguments import SingleDash, connected
from volstore.cli.common.output import Failed, complain, echo
from volstore.client import ClientError, SyncClient, segment


@click.command("adopt", cls=SingleDash, examples=["volstore node adopt"])
@socket_option
def adopt(socket_path: Path) -> None:
    """Register all mounts on this host in the registry, which lacks some after an old backup was restored. Each such
    mount is claimed again, by the same rules as any claim: if another node has the volume by now, the claim is refused
    and the node named. Unmount that, or fence the other. Nothing is unmounted here. Exit code 1 if something couldn't
    be adopted.
    """
    done = refused = 0
    for line in ask(socket_path, {"Do": "adopt"}):
        if line.get("Kind") == "step":
            done += 1
            echo(line["Text"])
        elif line.get("Kind") == "waits":
            refused += 1
            complain(line["Text"])
    if refused:
        raise Failed(f"Error: {refused} couldn't be adopted")
    if not done:
        echo("The registry lists all that is here")


@click.command("cancel", cls=SingleDash, examples=["volstore node cancel op-1234-0"])
@click.argument("operation_id", metavar="OPERATION")
@connected
def cancel(client: SyncClient, operation_id: str) -> None:
    """Treat a detach that doesn't succeed as done.

    You vouch that the node doesn't have the volume any more. `volstore operator health` names operations that fail
    again and again.
    """
    try:
        client.request("DELETE", f"/v1/operation/{segment(operation_id)}", {})
    except ClientError as error:
        raise Failed(f"Error cancelling operation: {error}") from None
    echo(f"Operation {operation_id} counts as done")


@click.command("hosts-checked", cls=SingleDash, examples=["volstore node hosts-checked"])
@connected
def hosts_checked(client: SyncClient) -> None:
    """Let nodes get volumes again after a recovery.

    After `operator recover`, or a restore into a new cluster, a node that the registry doesn't know may have volumes.
    You vouch that each node with a node agent is off, or listed by `volstore node status`. If that isn't true, two
    nodes may write to one disk.
    """
    try:
        client.request("PUT", "/v1/operator/hosts-checked", {})
    except ClientError as error:
        raise Failed(f"Error confirming the nodes: {error}") from None
    echo("Nodes get volumes again, once each listed one has reported or is fenced")


COMMANDS = (adopt, cancel, hosts_checked)
