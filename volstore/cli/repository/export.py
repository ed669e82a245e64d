"""`volstore export` writes the registry as files that `apply` reads, and `volstore volume export` only the volumes."""

from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any
lazy import hashlib

import click

from volstore.cli.repository.apply import OF_OLDER_SERVERS, kind_option, typed_namespace
from volstore.cli.repository.files import FOLDERS, SUFFIXES
from volstore.cli.repository.pruning import EVERY
from volstore.cli.volumes.definitions import read_definitions, state_of_backup
from volstore.client import HttpError, SyncClient
from volstore.formats.hcl import registry_file, volume_file
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.terminal.arguments import SingleDash, complete_volume, connected, stale_option
from volstore.terminal.output import FORMS, Failed, complain, echo, failing, write_private
from volstore.terminal.paging import listed
lazy from volstore.registry.api.plans.kinds import KINDS
lazy from volstore.registry.api.plans.volume_definitions import exported

_STDOUT = "-"
_LONGEST_NAME = 200
"""A file's name has at most so many bytes of the volume's ID, because file systems allow only 255 in all."""
_SHOWN = 10
"""A warning names at most so many files."""


def _with_options(command: Callable[..., None]) -> Callable[..., None]:
    key_file = click.Path(path_type=Path)
    for decorate in (
        connected,
        stale_option,
        click.option("--backup-key-file", metavar="FILE", type=key_file, help="Opens encrypted registry backups."),
        click.option("--secrets", "with_secrets", is_flag=True, help="With all secrets, from a registry backup."),
        click.option("--json", "as_json", is_flag=True, help="Write the API's JSON, and not HCL."),
    ):
        command = decorate(command)
    return command


@click.command(
    "export",
    cls=SingleDash,
    short_help="Write the registry as a folder of files.",
    examples=["volstore export -o registry", "volstore export --kind=policy --kind=role -o access"],
)
@click.option("-o", "--out", required=True, metavar="DIR", help="The folder, which gets a folder for each kind.")
@kind_option
@_with_options
def export(client: SyncClient, out: str, kinds: Sequence[str], as_json: bool, **secrets: Any) -> None:
    """Write a file for each namespace, plugin, class, policy, role, auth method, binding rule and volume, from which
    `volstore apply` can rebuild the registry. With --namespace=NAME, only that namespace's volumes are written.

    Tokens and the policies of nodes are left out. So are secrets, and [REDACTED] stands for each mount flag that may
    hold a password. --secrets writes both into the files, which only you can read then. It reads them from a backup, so
    it needs the right to save one.
    """
    _check(out)
    namespace = typed_namespace(client) or EVERY
    kinds = kinds or (plans.KINDS if namespace == EVERY else [plans.VOLUME])
    found = _read(client, kinds, namespace, (), **secrets)
    for kind in found:
        _write_all(Path(out, FOLDERS[kind]), kind, found[kind], as_json, namespace, private=secrets["with_secrets"])
    echo(f"Exported {sum(map(len, found.values()))} object(s) to {out}")


@click.command(
    "export",
    cls=SingleDash,
    short_help="Write volumes as files that `apply` takes.",
    examples=["volstore volume export db1", "volstore volume export --namespace='*' -o volumes"],
)
@click.argument("volume_ids", metavar="[ID…]", nargs=-1, shell_complete=complete_volume)
@click.option("-o", "--out", default=_STDOUT, metavar="DIR", help="A file for each, as DIR/NAMESPACE/ID.hcl. [stdout]")
@_with_options
def export_volumes(client: SyncClient, volume_ids: tuple[str, ...], out: str, as_json: bool, **secrets: Any) -> None:
    """Write the volumes with these IDs, or all of the namespace (`--namespace='*'`: of all namespaces).

    The files have no secrets, and [REDACTED] stands for each mount flag that may hold a password. `apply` and
    `register` keep the present ones. For an empty registry, --secrets writes both into the files, which only you can
    read then. It reads them from a backup, so it needs the right to save one.
    """
    if out != _STDOUT:
        _check(out)
    namespace = client.connection.namespace or "default"
    volumes = _read(client, [plans.VOLUME], namespace, set(volume_ids), **secrets)[plans.VOLUME]
    if missing := set(volume_ids) - {volume["ID"] for volume in volumes}:
        ids = ", ".join(sorted(missing))
        raise Failed(f'Error exporting volumes: there is no volume {ids} in namespace "{namespace}"')
    if not volumes:
        complain("No CSI volumes")
    elif out == _STDOUT:
        echo(_text(volumes, as_json).removesuffix("\n"))
    else:
        whole = "" if volume_ids else namespace
        _write_all(Path(out), plans.VOLUME, volumes, as_json, whole, private=secrets["with_secrets"])
        echo(f"Exported {len(volumes)} volume(s) to {out}")


def _check(out: str) -> None:
    if out == _STDOUT or (Path(out).suffix in SUFFIXES and not Path(out).is_dir()):
        raise click.UsageError(f"-o names a folder; for one file write: > {out}")
    if out in FORMS:
        complain(f"Warning: -o names a folder, so the files go into {out}/; --json chooses their form")


def _read(
    client: SyncClient,
    kinds: Sequence[str],
    namespace: str,
    ids: Collection[str],
    *,
    with_secrets: bool,
    backup_key_file: Path | None,
) -> dict[str, list[Definition]]:
    """Read the definitions by kind. If `ids` are given, only the volumes with those IDs are read. Raises Failed."""
    if with_secrets:
        state = state_of_backup(client, backup_key_file)
        found = {kind: list(map(KINDS[kind].define, KINDS[kind].rows(state))) for kind in kinds if kind in KINDS}
        if plans.VOLUME in kinds:
            found[plans.VOLUME] = [
                exported(state, row) for row in state.oldest_volumes() if namespace in (EVERY, row.namespace)
            ]
    else:
        with failing("exporting"):
            found = {kind: _definitions(client, kind, namespace, ids) for kind in kinds}
    for kind, definitions in found.items():
        by_name = {tuple(plans.name_of(kind, it).split("/")): it for it in definitions if not ids or it["ID"] in ids}
        found[kind] = [by_name[name] for name in sorted(by_name)]
    return found


def _definitions(client: SyncClient, kind: str, namespace: str, ids: Collection[str]) -> list[Definition]:
    try:
        if ids:
            return [row for id in ids for row in client.get("/v1/definitions", namespace=namespace, id=id)]
        return list(listed(client, "/v1/definitions", kind=kind, namespace=namespace))
    except HttpError as error:
        if error.status not in OF_OLDER_SERVERS:
            raise
    if kind != plans.VOLUME:
        raise Failed("Error: until all servers have release 0.9, only volumes can be exported")
    # Nomad and servers of 0.8 show volumes, but no definitions.
    keys = {(namespace, id) for id in ids}
    if namespace == EVERY or not ids:
        rows = (row for id in ids or [""] for row in listed(client, "/v1/volumes", type="csi", prefix=id))
        keys = {(row["Namespace"], row["ID"]) for row in rows if not ids or row["ID"] in ids}
    return list(read_definitions(client, sorted(keys), are_all=not ids).values())


def _text(volumes: list[dict[str, Any]], as_json: bool) -> str:
    if as_json:
        return volume_file.as_json(volumes)
    if len(volumes) == 1:
        return volume_file.as_hcl(volumes[0])
    return "\n".join(map(volume_file.as_block, volumes))


def _write_all(
    folder: Path, kind: str, definitions: list[Definition], as_json: bool, namespace: str, *, private: bool
) -> None:
    """Also warn about older files whose objects are gone, because `apply` would make them again.
    `namespace` is empty unless all of its volumes are written."""
    written = {_write(folder, kind, definition, as_json, private=private) for definition in definitions}
    found = sorted(folder.glob(f"{namespace}/*" if kind == plans.VOLUME else "*")) if namespace else []
    if others := [str(file) for file in found if file.suffix.lower() in SUFFIXES and file not in written]:
        shown = ", ".join(others[:_SHOWN]) + ("…" if len(others) > _SHOWN else "")
        complain(f"Warning: {len(others)} file(s) are of no {kind} that was exported: {shown}")


def _write(folder: Path, kind: str, definition: Definition, as_json: bool, *, private: bool) -> Path:
    """Write an object's file, and return its path. A volume's file is in the folder of its namespace."""
    name = plans.name_of(kind, definition)
    if kind == plans.VOLUME:
        folder, name = folder / definition["Namespace"], definition["ID"]
    elif kind == plans.BINDING_RULE:
        name = f"{definition['AuthMethod']}-{definition['BindType']}-{hashlib.sha256(name.encode()).hexdigest()[:12]}"
    text, suffix = registry_file.write(kind, definition, as_json=as_json)
    file = folder / f"{_file_name(name)}{suffix}"
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        if private:
            write_private(file, text.encode())
        else:
            file.unlink(missing_ok=True)  # Never write through a link that somebody may have put there.
            with file.open("xb") as new:
                new.write(text.encode())
    except OSError as error:
        raise Failed(f"Error writing {file}: {error.strerror}") from None
    return file


def _file_name(id: str) -> str:
    """Make a file's name from an object's name, which never contains `/` or `%`. A leading dot is escaped, because
    it would hide the file. A long ID is cut, and gets a hash to stay unique."""
    name = f"%2E{id[1:]}" if id.startswith(".") else id
    data = name.encode()
    if len(data) <= _LONGEST_NAME:
        return name

    return f"{data[:_LONGEST_NAME].decode(errors='ignore')}%{hashlib.sha256(data).hexdigest()[:16]}"
