"""`volstore operator backup`: the backups in a place, and those that the leader makes by itself."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import Any

import click

from volstore.cli.arguments import Duration, Group, output_options, polled, reading
from volstore.cli.output import Form, bytes_text, complain, echo, failing, table
from volstore.cli.paging import Paging, choice_options
from volstore.cli.snapshot import placing
from volstore.client import SyncClient
from volstore.places.places import Kept, place
from volstore.places.pruning import prune, survey
from volstore.units import format_duration


@click.group(cls=Group)
def backup() -> None:
    """Look after saved backups. `volstore operator snapshot` saves, inspects and restores them.

    A PLACE is a folder, or s3://BUCKET/FOLDER in S3-compatible storage. The keys for it are looked for as Amazon's
    tools do, in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or in ~/.aws. For other storage than Amazon's,
    AWS_ENDPOINT_URL is its address, and AWS_CA_BUNDLE the file of its authority.
    """


@backup.command("list")
@click.argument("place_address", metavar="PLACE", type=click.Path())
@choice_options
@output_options
@polled
def list_backups(place_address: str, paging: Paging, form: Form) -> None:
    """List the backups in PLACE, the newest first."""
    with placing():
        found = paging.choose([_shown(one) for one in place(place_address).kept()])
    if form.prints(found):
        return
    table(["Saved", "Size", "Backup"], [[one["Saved"], bytes_text(one["Size"]), one["Address"]] for one in found])


@backup.command("prune")
@click.argument("place_address", metavar="PLACE", type=click.Path())
@click.option("--keep", required=True, type=Duration(), help="How much older than the newest one a backup may be.")
def prune_backups(place_address: str, keep: float) -> None:
    """Remove the backups in PLACE that are much older than the newest one.

    Only backups of the newest one's cluster go, and its newest three always stay. So do backups that are dated in the
    future, and those that you named yourself: only names as `operator snapshot save` gives them count.
    """
    with placing():
        where = place(place_address)
        found = survey(where, time.time())
        for problem in found.problems():
            complain(f"Warning: {problem}")
        for one in prune(where, found, keep):
            echo(f"Removed {one.address}")


@backup.command()
@output_options
@reading
def schedule(client: SyncClient, form: Form) -> None:
    """Show the backups that the leader makes by itself.

    The servers' settings backup_to, backup_every and backup_keep say where to, how often, and for how long they stay.
    """
    with failing("querying the servers"):
        nodes = [one["Node"] for one in client.get("/v1/operator/health")["Nodes"] if one["Node"]]
    found = [{"node": node["name"], "role": node["role"], **(node.get("schedule") or {})} for node in nodes]
    if form.prints(found):
        return
    table(["Node", "Role", "To", "Every", "Keep", "Last", "Problem"], [_row(one) for one in found])
    if not any("to" in one for one in found):
        complain('No backups are scheduled: set backup_to = "s3://BUCKET/FOLDER" on all servers, and restart them')


def _row(one: dict[str, Any]) -> list[object]:
    if "to" not in one:
        return [one["node"], one["role"], *[None] * 5]
    keep = format_duration(one["keep"]) if one["keep"] else "for ever"
    last = _date(one["last"]) if one["last"] else None
    problems = "; ".join(filter(None, (one["fault"], *one.get("problems", ()))))
    return [one["node"], one["role"], one["to"], format_duration(one["every"]), keep, last, problems]


def _shown(one: Kept) -> dict[str, object]:
    return {"Address": one.address, "Name": one.name, "Saved": _date(one.date), "Size": one.size}


def _date(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"
