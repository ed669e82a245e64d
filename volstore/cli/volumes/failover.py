"""`volstore volume failover`: whether a volume fails over by itself."""

from __future__ import annotations

import click

from volstore.cli.common.arguments import SingleDash, complete_volume, connected, output_options
from volstore.cli.common.output import Form, echo, failing
from volstore.client import SyncClient, segment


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
    path = f"/v1/volume/csi/{segment(id)}/failover"
    if word is not None:
        with failing("setting failover"):
            client.put(path, {"Failover": "" if word == "class" else word})
    with failing("querying failover"):
        found = client.get(path)
    if not form.prints(found):
        echo(f'Failover of volume "{id}" is {found["Failover"]}')
