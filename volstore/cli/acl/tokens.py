"""`volstore acl token`: the tokens of people, machines and nodes."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from volstore.cli.common.arguments import Group, connected, output_options, reading
from volstore.cli.common.output import Failed, Form, complain, echo, failing, fields, table
from volstore.cli.common.paging import Paging, list_options
from volstore.cli.common.short_ids import find_token, with_whole_id
from volstore.client import SyncClient, segment
from volstore.common.private_files import create_private


@click.group(cls=Group)
def token() -> None:
    """Manage tokens."""


_ACCESSOR = click.argument("accessor_id", metavar="ACCESSOR")
_POLICIES = click.option("--policy", "policies", metavar="NAME", multiple=True, help="A policy; repeat for others.")


ROLES = click.option("--role", "roles", metavar="NAME", multiple=True, help="A role; repeat for others.")
SECRET_FILE = click.option(
    "--secret-file",
    type=click.Path(path_type=Path),
    help="Write the secret to this new file, for its owner only, instead of printing it. A failure leaves no file.",
)


@token.command("list", examples=["volstore acl token list"])
@list_options
@output_options
@reading
def list_tokens(client: SyncClient, paging: Paging, form: Form) -> None:
    """List tokens, without their secrets."""
    with failing("listing ACL tokens"):
        found = paging.fetch(client, "/v1/acl/tokens")
    if form.prints(found):
        return
    if found:
        rows = [[item["Name"], item["Type"], item["Global"], item["AccessorID"]] for item in found]
        table(["Name", "Type", "Global", "Accessor ID"], rows)
    else:
        complain("No tokens found")


@token.command("info", examples=["volstore acl token info b49b5a0d"])
@_ACCESSOR
@output_options
@reading
def token_info(client: SyncClient, accessor_id: str, form: Form) -> None:
    """Show a token; its secret only where the servers have acl_readable_secrets."""
    show_token(lambda: _token(client, accessor_id), "fetching token", form)


@token.command("self", examples=["volstore acl token self"])
@output_options
@reading
def token_self(client: SyncClient, form: Form) -> None:
    """Show the token that this command uses."""
    show_token(lambda: client.get("/v1/acl/token/self"), "fetching self token", form)


@token.command("create", examples=["volstore acl token create -name ci -policy readers -ttl 8h"])
@click.option("--name", metavar="TEXT", default="", help="A name for people.")
@click.option("--type", "kind", metavar="TYPE", default="client", help="client (default) or management.")
@_POLICIES
@ROLES
@click.option("--node", "node_id", metavar="ID", default="", help="Let this node register: nothing else, and once.")
@click.option("--global", "is_global", is_flag=True, help="Stored and shown for compatibility with Nomad.")
@click.option("--ttl", metavar="DURATION", default="", help="Expire after this time, for example 8h.")
@SECRET_FILE
@output_options
@connected
def create_token(
    client: SyncClient,
    name: str,
    kind: str,
    policies: Sequence[str],
    roles: Sequence[str],
    node_id: str,
    is_global: bool,
    ttl: str,
    secret_file: Path | None,
    form: Form,
) -> None:
    """Create a token. Its secret is shown now, and again only where the servers have acl_readable_secrets.

    One for a node (--node) is good until the node has registered with it, for an hour at most unless --ttl says
    otherwise. The node then proves itself by a secret of its own.
    """
    body = {
        "Name": name,
        "Type": kind,
        "Policies": list(policies),
        "Roles": [{"Name": role} for role in roles],
        "NodeID": node_id,
        "Global": is_global,
        "ExpirationTTL": ttl or ("1h" if node_id else ""),
    }
    show_token(lambda: client.put("/v1/acl/token", body), "creating token", form, secret_file)


@token.command("update", examples=["volstore acl token update -name ci-2 b49b5a0d"])
@_ACCESSOR
@click.option("--name", metavar="TEXT", help="A new name.")
@click.option("--type", "kind", metavar="TYPE", help="client or management.")
@_POLICIES
@ROLES
@output_options
@connected
def update_token(
    client: SyncClient,
    accessor_id: str,
    name: str | None,
    kind: str | None,
    policies: Sequence[str],
    roles: Sequence[str],
    form: Form,
) -> None:
    """Change the given fields of a token; the others stay. --policy replaces all of its policies, --role all roles."""

    def change() -> Any:
        old = _token(client, accessor_id)
        granted = {} if kind == "management" else old
        body = {
            **old,
            "Name": old["Name"] if name is None else name,
            "Type": old["Type"] if kind is None else kind,
            "Policies": list(policies) or granted.get("Policies"),
            "Roles": [{"Name": role} for role in roles] or granted.get("Roles"),
        }
        return client.put(f"/v1/acl/token/{segment(old['AccessorID'])}", body)

    show_token(change, "updating token", form)


@token.command("delete", examples=["volstore acl token delete b49b5a0d"])
@_ACCESSOR
@connected
def delete_token(client: SyncClient, accessor_id: str) -> None:
    """Remove a token. From then on its secret grants nothing."""

    def delete(whole: str) -> str:
        client.delete(f"/v1/acl/token/{segment(whole)}")
        return whole

    with failing("deleting token"):
        whole = with_whole_id(accessor_id, delete, partial(find_token, client))
    echo(f"Token {whole} successfully deleted")


def _token(client: SyncClient, accessor_id: str) -> Any:
    """Find a token by its accessor, or the beginning of one."""
    return with_whole_id(
        accessor_id, lambda whole: client.get(f"/v1/acl/token/{segment(whole)}"), partial(find_token, client)
    )


def show_token(request: Callable[[], Any], doing: str, form: Form, secret_file: Path | None = None) -> None:
    """Send `request`, and print the token in its answer. Its secret goes to `secret_file` instead, which must be new.
    If that fails the secret is printed after all, as nobody could read it again."""
    if secret_file is not None:
        _check_new(secret_file)
    with failing(doing):
        found = request()
    unwritten = ""
    if secret_file is not None:
        try:
            create_private(secret_file, f"{found['SecretID']}\n".encode())
            found["SecretID"] = ""
            complain(f"Wrote the secret to {secret_file}")
        except OSError as error:
            unwritten, form = error.strerror or str(error), Form()
    if not form.prints(found):
        fields(_token_fields(found))
    if unwritten:
        raise Failed(
            f"The token was made, but {secret_file} can't be written: {unwritten}. Keep the secret shown above"
        )


def _check_new(file: Path) -> None:
    """Raises Failed if the file exists, or can't be made. No token is made then."""
    if os.path.lexists(file):
        raise Failed(f"{file} exists already, and may hold another token's secret: name a new file")
    try:
        with tempfile.TemporaryFile(dir=file.parent):
            pass
    except OSError as error:
        raise Failed(f"can't write {file}: {error.strerror}") from None


def _token_fields(found: dict[str, Any]) -> list[tuple[str, object]]:
    shown: list[tuple[str, object]] = [("Accessor ID", found["AccessorID"])]
    if found.get("SecretID"):
        shown.append(("Secret ID", found["SecretID"]))
    shown += [
        ("Name", found["Name"]),
        ("Type", found["Type"]),
        ("Global", found["Global"]),
        ("Policies", "n/a" if found["Type"] == "management" else ", ".join(found["Policies"] or [])),
    ]
    if found.get("Roles"):
        shown.append(("Roles", ", ".join(role["Name"] for role in found["Roles"])))
    shown += [
        (words, found[name]) for name, words in (("NodeID", "Node ID"), ("Parent", "Session Of")) if name in found
    ]
    shown.append(("Create Time", found["CreateTime"]))
    if found.get("ExpirationTime"):
        shown.append(("Expiration Time", found["ExpirationTime"]))
    return [*shown, ("Create Index", found["CreateIndex"]), ("Modify Index", found["ModifyIndex"])]
