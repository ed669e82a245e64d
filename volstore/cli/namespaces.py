"""`volstore namespace`: list, create and remove the namespaces of volumes."""

from __future__ import annotations

import click

from volstore.cli.common.arguments import Group, connected, output_options, reading
from volstore.cli.common.output import Form, complain, describe, echo, failing, print_json, read_form, table
from volstore.cli.common.paging import Paging, list_options
from volstore.client import SyncClient, segment


@click.group(cls=Group)
def namespace() -> None:
    """Manage namespaces."""


_NAME = click.argument("name", metavar="NAME")


@namespace.command("list", examples=["volstore namespace list"])
@list_options
@output_options
@reading
def list_namespaces(client: SyncClient, paging: Paging, form: Form) -> None:
    """List the namespaces in which the token has a right."""
    with failing("retrieving namespaces"):
        found = paging.fetch(client, "/v1/namespaces")
    if form.prints(found):
        return
    if found:
        table(["Name", "Description"], [[item["Name"], item["Description"]] for item in found])
    else:
        complain("No namespaces found")


@namespace.command(examples=["volstore namespace status prod"])
@_NAME
@output_options
@reading
def status(client: SyncClient, name: str, form: Form) -> None:
    """Show a namespace."""
    with failing("querying namespace"):
        found = client.get(f"/v1/namespace/{segment(name)}")
    if not form.prints(found):
        describe(found)


@namespace.command(examples=["volstore namespace inspect prod"])
@_NAME
@click.option("-t", "template", metavar="TEMPLATE", help="Print by a Go template.")
@connected
def inspect(client: SyncClient, name: str, template: str | None) -> None:
    """Print a namespace as JSON."""
    form = read_form(None, False, template)
    with failing("querying namespace"):
        found = client.get(f"/v1/namespace/{segment(name)}")
    if not form.prints(found):
        print_json(found)


@namespace.command(examples=["volstore namespace apply --description 'Databases' prod"])
@click.option("--description", metavar="TEXT", help="Its purpose. Without this option the old text stays.")
@_NAME
@connected
def apply(client: SyncClient, name: str, description: str | None) -> None:
    """Create or change a namespace. Its other fields stay."""
    with failing("applying namespace"):
        known = next((item for item in client.get("/v1/namespaces") if item["Name"] == name), {"Name": name})
        changed = known if description is None else {**known, "Description": description}
        client.put(f"/v1/namespace/{segment(name)}", changed)
    echo(f'Successfully applied namespace "{name}"!')


@namespace.command(examples=["volstore namespace delete prod"])
@_NAME
@connected
def delete(client: SyncClient, name: str) -> None:
    """Remove a namespace that holds neither volumes nor allocations."""
    with failing("deleting namespace"):
        client.delete(f"/v1/namespace/{segment(name)}")
    echo(f'Successfully deleted namespace "{name}"!')
