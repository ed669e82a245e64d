"""`volstore volume failover`: whether a volume fails over by itself."""

from __future__ import annotations

from typing import Any

import click

from volstore.cli.common.arguments import SingleDash, complete_volume, connected, output_options
from volstore.cli.common.output import Form, echo, failing
from volstore.client import HttpError, SyncClient, segment


def show_failover(client: SyncClient, volume: dict[str, Any]) -> None:
    """Say so if a volume's failover is automatic."""
    if not client.of_volstore:
        return
    with failing("querying failover"):
        try:
            found = client.get(_path(volume["ID"]), namespace=volume["Namespace"])
        except HttpError as error:
            if error.status in (404, 405):
                return  # an older server, in the middle of an upgrade
            raise
    if found["Failover"] == "automatic":
        echo("\nFailover is automatic" + ("" if found["Own"] else ", by its class"))


def _path(id: str) -> str:
    return f"/v1/volume/csi/{segment(id)}/failover"


@click.command(cls=SingleDash, examples=["volstore volume failover db1 automatic", "volstore volume failover db1"])
@click.argument("id", metavar="ID", shell_complete=complete_volume)
@click.argument(
    "word", metavar="[automatic|manual|class]", required=False, type=click.Choice(["automatic", "manual", "class"])
)
@output_options
@connected
def failover(client: SyncClient, id: str, word: str | None, form: Form) -> None:
    """Show or set whether a volume fails over by itself.

    automatic: when its host is down and a standby waits, the host is powered off. manual: it waits for `node fence`.
    class: as its class says, and manual without one.
    """
    path = _path(id)
    if word is not None:
        with failing("setting failover"):
            client.put(path, {"Failover": "" if word == "class" else word})
    with failing("querying failover"):
        found = client.get(path)
    if not form.prints(found):
        echo(f'Failover of volume "{id}" is {found["Failover"]}')
