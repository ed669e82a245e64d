"""`volstore acl role`: named sets of policies, for tokens."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from volstore.cli.arguments import Group, connected, output_options, reading
from volstore.cli.output import Form, complain, echo, failing, fields, table
from volstore.cli.paging import Paging, list_options
from volstore.cli.short_ids import only_one
from volstore.client import HttpError, SyncClient, segment


@click.group(cls=Group)
def role() -> None:
    """Manage roles. A token always has the present policies of its roles."""


_ROLE = click.argument("name", metavar="NAME|ID")
_POLICIES = click.option("--policy", "policies", metavar="NAME", multiple=True, help="A policy; repeat for others.")


@role.command("list")
@list_options
@output_options
@reading
def list_roles(client: SyncClient, paging: Paging, form: Form) -> None:
    """List all roles with a management token, otherwise those of the token."""
    with failing("listing ACL roles"):
        found = paging.fetch(client, "/v1/acl/roles")
    if form.prints(found):
        return
    if found:
        rows = [[item["Name"], item["Description"], _listed(item), item["ID"]] for item in found]
        table(["Name", "Description", "Policies", "ID"], rows)
    else:
        complain("No roles found")


@role.command("info")
@_ROLE
@output_options
@reading
def role_info(client: SyncClient, name: str, form: Form) -> None:
    """Show a role."""
    with failing("reading ACL role"):
        found = _named(client, name)
    _show(found, form)


@role.command("create")
@click.argument("name", metavar="NAME")
@click.option("--description", metavar="TEXT", default="", help="The role's purpose.")
@_POLICIES
@output_options
@connected
def create_role(client: SyncClient, name: str, description: str, policies: Sequence[str], form: Form) -> None:
    """Create a role."""
    body = {"Name": name, "Description": description, "Policies": [{"Name": policy} for policy in policies]}
    with failing("creating ACL role"):
        made = client.put("/v1/acl/role", body)
    _show(made, form)


@role.command("update")
@_ROLE
@click.option("--name", "new_name", metavar="NAME", help="A new name.")
@click.option("--description", metavar="TEXT", help="A new description.")
@_POLICIES
@output_options
@connected
def update_role(
    client: SyncClient, name: str, new_name: str | None, description: str | None, policies: Sequence[str], form: Form
) -> None:
    """Change the given fields of a role; the others stay. --policy replaces all of its policies."""
    with failing("updating ACL role"):
        old = _named(client, name)
        changed = {
            **old,
            "Name": new_name or old["Name"],
            "Description": old["Description"] if description is None else description,
            "Policies": [{"Name": policy} for policy in policies] or old["Policies"],
        }
        made = client.put(f"/v1/acl/role/{segment(old['ID'])}", changed)
    _show(made, form)


@role.command("delete")
@_ROLE
@connected
def delete_role(client: SyncClient, name: str) -> None:
    """Remove a role. Its tokens lose the role's policies."""
    with failing("deleting ACL role"):
        client.delete(f"/v1/acl/role/{segment(_named(client, name)['ID'])}")
    echo(f"Successfully deleted {name} role!")


def _named(client: SyncClient, given: str) -> Any:
    """The role of this name, otherwise the one with this ID prefix: scripts for Nomad's command line give IDs."""
    try:
        return client.get(f"/v1/acl/role/name/{segment(given)}")
    except HttpError as error:
        if error.status not in (403, 404):  # callers without management get 403, whether the role exists or not
            raise
        listed = {role["ID"]: role for role in client.get("/v1/acl/roles", prefix=given)}
        id = only_one("roles", given, listed)
        if id is None:
            raise
        return listed[id]


def _listed(role: dict[str, Any]) -> str:
    return ", ".join(policy["Name"] for policy in role["Policies"])


def _show(found: dict[str, Any], form: Form) -> None:
    if form.prints(found):
        return
    indexes = [(name, found[name]) for name in ("CreateIndex", "ModifyIndex")]
    fields(
        [
            *((name, found[name]) for name in ("ID", "Name", "Description")),
            ("Policies", _listed(found)),
            *indexes,
        ]
    )
