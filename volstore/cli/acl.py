"""`volstore acl`: bootstrap access control, and manage policies and tokens."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import click

from volstore.cli.acl_login import auth_method, binding_rule
from volstore.cli.acl_role import role
from volstore.cli.acl_token import SECRET_FILE, show_token, token
from volstore.cli.arguments import Group, connected, output_options, read_file, reading
from volstore.cli.output import Form, complain, echo, failing, fields, table
from volstore.cli.paging import Paging, list_options
from volstore.cli.short_ids import find_token, with_whole_id
from volstore.client import SyncClient, segment
from volstore.text import printable


@click.group(cls=Group)
def acl() -> None:
    """Manage access control: policies grant rights, and tokens have policies.

    Commands use the token in VOLSTORE_TOKEN (or NOMAD_TOKEN, or --token).
    """


@acl.command()
@click.argument("file", metavar="[FILE]", default="")
@SECRET_FILE
@output_options
@connected
def bootstrap(client: SyncClient, file: str, secret_file: Path | None, form: Form) -> None:
    """Create the first management token. This works once.

    Its secret is drawn, or the UUID in FILE (- is stdin).

    To allow it again, run `volstore operator reset-bootstrap` on that server, with the index that the refusal names.
    """
    # No token is needed, and an old one (of another cluster, or from before a reset) would be refused.
    anonymous = SyncClient(replace(client.connection, token=""))
    body = {"BootstrapSecret": read_file(file)[0].strip()} if file else {}
    show_token(lambda: anonymous.put("/v1/acl/bootstrap", body), "bootstrapping", form, secret_file)


@acl.command()
@click.argument("accessor_id", metavar="TOKEN")
@click.argument("capability", metavar="CAPABILITY")
@click.option("--volume", metavar="ID", default="", help="A volume in that namespace, to make sure of it.")
@output_options
@connected
def why(client: SyncClient, accessor_id: str, capability: str, volume: str, form: Form) -> None:
    """Explain which policy's rule allows or denies something for a token.

    TOKEN is an accessor ID, or "self" for the token of this command. CAPABILITY is one of a policy (csi-write-volume,
    snapshot-save), or the level of an area (plugin:read). The exit code is 1 if it is denied.
    """

    def ask(accessor: str) -> Any:
        return client.get("/v1/acl/why", accessor=accessor, capability=capability, volume=volume)

    with failing("asking why"):
        found = ask("") if accessor_id == "self" else with_whole_id(accessor_id, ask, partial(find_token, client))
    if not form.prints(found):
        place = f' in namespace "{found["Namespace"]}"' if found["Namespace"] else ""
        echo(f"{'Allowed' if found['Allowed'] else 'Denied'}: {capability}{place}")
        echo(f"  {printable(found['Reason'])}")
        for need in found["Besides"]:
            word = "allowed" if need["Allowed"] else "denied"
            echo(f"Needed besides, {need['Purpose']}: {need['Capability']}, {word}")
            echo(f"  {printable(need['Reason'])}")
        if found["Rules"]:
            echo("")
            rows = [
                [rule["Policy"], rule["Role"], rule["Rule"], rule["Says"], rule["Counts"]] for rule in found["Rules"]
            ]
            table(["Policy", "Role", "Rule", "Says", "Counts"], rows)
    if not found["Allowed"]:
        raise click.exceptions.Exit(1)


# Policies.


@acl.group(cls=Group)
def policy() -> None:
    """Manage policies."""


_NAME = click.argument("name", metavar="NAME")


@policy.command("list")
@list_options
@output_options
@reading
def list_policies(client: SyncClient, paging: Paging, form: Form) -> None:
    """List all policies with a management token, otherwise those of the token."""
    with failing("listing ACL policies"):
        found = paging.fetch(client, "/v1/acl/policies")
    if form.prints(found):
        return
    if found:
        table(["Name", "Description"], [[item["Name"], item["Description"]] for item in found])
    else:
        complain("No policies found")


@policy.command("info")
@_NAME
@output_options
@reading
def policy_info(client: SyncClient, name: str, form: Form) -> None:
    """Show a policy and its rules."""
    with failing("fetching info on ACL policy"):
        found = client.get(f"/v1/acl/policy/{segment(name)}")
    if form.prints(found):
        return
    fields([(key, found[key]) for key in ("Name", "Description", "CreateIndex", "ModifyIndex")])
    echo("\nRules\n")
    for line in found["Rules"].splitlines():
        echo(printable(line, "\t"))


@policy.command("apply")
@click.option("--description", metavar="TEXT", default="", help="The policy's purpose.")
@_NAME
@click.argument("file", metavar="FILE")
@connected
def apply_policy(client: SyncClient, name: str, file: str, description: str) -> None:
    """Create or replace policy NAME with the rules in FILE (HCL or JSON; - is stdin)."""
    rules, _ = read_file(file)
    with failing("writing ACL policy"):
        client.put(f"/v1/acl/policy/{segment(name)}", {"Name": name, "Description": description, "Rules": rules})
    echo(f'Successfully wrote "{name}" ACL policy!')


@policy.command("delete")
@_NAME
@connected
def delete_policy(client: SyncClient, name: str) -> None:
    """Remove a policy. Tokens keep its name, which then grants nothing."""
    with failing("deleting ACL policy"):
        client.delete(f"/v1/acl/policy/{segment(name)}")
    echo(f"Successfully deleted {name} policy!")


for group in (token, role, auth_method, binding_rule):
    acl.add_command(group)
