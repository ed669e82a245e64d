"""`volstore node wait`: lets services start after their volumes."""

from __future__ import annotations

import time
from pathlib import Path

import click

from volstore.cli.arguments import Duration, SingleDash
from volstore.cli.node_socket import answer, socket_option
from volstore.cli.output import Failed, complain

_ASK_SECONDS = 0.25


@click.command("wait", cls=SingleDash, short_help="Wait until this host's volumes are mounted.")
@click.option("--wait", type=Duration(), metavar="DURATION", help="Give up after so long.  [default: never]")
@socket_option
def node_wait(wait: float | None, socket_path: Path) -> None:
    """Wait until each volume that is claimed on this host is mounted, and its host volumes are back, as after a
    reboot. It waits for the node agent, too, and says what is missing. The unit volstore-mounts.service runs this.
    Exit code 0 all are there, 1 the time is over.
    """
    start, said = time.monotonic(), list[str]()
    while missing := _missing(socket_path):
        if wait is not None and time.monotonic() - start >= wait:
            raise Failed(f"Error: {'; '.join(missing)}")
        for line in missing:
            if line not in said:
                complain(f"waits: {line}")
        said = missing
        time.sleep(_ASK_SECONDS)


def _missing(socket_path: Path) -> list[str]:
    try:
        status = answer(socket_path, {"Do": "status"})
    except Failed as error:
        return [error.message.removeprefix("Error: ")]
    return list(status.get("Missing", ["the node agent is too old to say what is missing: restart it"]))
