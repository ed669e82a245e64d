"""`volstore volume export` writes volumes to files that `volume apply` can read."""

from pathlib import Path
from typing import Any
lazy import hashlib

import click

from volstore.cli.repository.files import SUFFIXES
from volstore.cli.volumes.definitions import definitions_of_backup, read_definitions
from volstore.client import SyncClient
from volstore.terminal.arguments import SingleDash, complete_volume, connected, stale_option
from volstore.terminal.output import FORMS, Failed, complain, echo, failing, write_private
from volstore.terminal.paging import listed
lazy from volstore.formats.hcl import volume_file

_STDOUT = "-"
_LONGEST_NAME = 200
"""A file's name has at most so many bytes of the volume's ID, because file systems allow only 255 in all."""
_SHOWN = 10
"""A warning names at most so many files."""


@click.command(
    "export",
    cls=SingleDash,
    short_help="Write volumes as files that `apply` takes.",
    examples=["volstore volume export db1", "volstore volume export --namespace='*' -o volumes"],
)
@click.argument("volume_ids", metavar="[ID…]", nargs=-1, shell_complete=complete_volume)
@click.option("-o", "--out", default=_STDOUT, metavar="DIR", help="A file for each, as DIR/NAMESPACE/ID.hcl. [stdout]")
@click.option("--json", "as_json", is_flag=True, help="Write JSON, as `PUT /v1/volumes` takes it, and not HCL.")
@click.option("--secrets", "with_secrets", is_flag=True, help="With secrets and mount flags, from a registry backup.")
@click.option(
    "--backup-key-file", metavar="FILE", type=click.Path(path_type=Path), help="Opens encrypted registry backups."
)
@stale_option
@connected
def export(
    client: SyncClient,
    volume_ids: tuple[str, ...],
    out: str,
    as_json: bool,
    with_secrets: bool,
    backup_key_file: Path | None,
) -> None:
    """Write the volumes with these IDs, or all of the namespace (`--namespace='*'`: of all namespaces).

    Reads show no secrets, and mount flags as [REDACTED]. `apply` and `register` keep the present ones. For an empty
    registry, --secrets writes them into the files, which only you can read then. It reads them from a backup, so it
    needs the right to save one.
    """
    if Path(out).suffix in SUFFIXES and not Path(out).is_dir():
        raise click.UsageError(f"-o names a folder; for one file write: > {out}")
    if out in FORMS:
        complain(f"Warning: -o names a folder, so the files go into {out}/; --json chooses their form")
    if with_secrets:
        volumes = _with_secrets(client, backup_key_file, set(volume_ids))
    else:
        volumes = _read_wanted(client, set(volume_ids))
    if missing := set(volume_ids) - {volume["ID"] for volume in volumes}:
        ids = ", ".join(sorted(missing))
        raise Failed(f'Error exporting volumes: there is no volume {ids} in namespace "{_namespace(client)}"')
    if not volumes:
        complain("No CSI volumes")
    elif out == _STDOUT:
        echo(_text(volumes, as_json).removesuffix("\n"))
    else:
        written = {_write(Path(out), volume, as_json, private=with_secrets) for volume in volumes}
        echo(f"Exported {len(written)} volume(s) to {out}")
        if not volume_ids:
            _tell_of_others(Path(out), _namespace(client), written)


def _read_wanted(client: SyncClient, wanted: set[str]) -> list[dict[str, Any]]:
    with failing("exporting volumes"):
        if not wanted:
            keys = [(row["Namespace"], row["ID"]) for row in listed(client, "/v1/volumes", type="csi")]
        elif _namespace(client) == "*":
            found = (row for id in wanted for row in listed(client, "/v1/volumes", type="csi", prefix=id))
            keys = [(row["Namespace"], row["ID"]) for row in found if row["ID"] in wanted]
        else:
            keys = [(_namespace(client), id) for id in wanted]
        return list(read_definitions(client, sorted(set(keys)), are_all=not wanted).values())


def _with_secrets(client: SyncClient, key_file: Path | None, wanted: set[str]) -> list[dict[str, Any]]:
    namespace = _namespace(client)
    definitions = definitions_of_backup(client, key_file)
    return [
        volume
        for key, volume in sorted(definitions.items())
        if namespace in ("*", key[0]) and (not wanted or key[1] in wanted)
    ]


def _namespace(client: SyncClient) -> str:
    """Return the namespace to export; `*` stands for all namespaces."""
    return client.connection.namespace or "default"


def _text(volumes: list[dict[str, Any]], as_json: bool) -> str:
    if as_json:
        return volume_file.as_json(volumes)
    if len(volumes) == 1:
        return volume_file.as_hcl(volumes[0])
    return "\n".join(map(volume_file.as_block, volumes))


def _write(directory: Path, volume: dict[str, Any], as_json: bool, *, private: bool) -> Path:
    """Write the volume's file into the folder of its namespace, and return its path."""
    file: Path = directory / volume["Namespace"] / f"{_file_name(volume['ID'])}.{'json' if as_json else 'hcl'}"
    text = _text([volume], as_json).encode()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        if private:
            write_private(file, text)
        else:
            file.unlink(missing_ok=True)  # Never write through a link that somebody may have put there.
            with file.open("xb") as new:
                new.write(text)
    except OSError as error:
        raise Failed(f"Error writing {file}: {error.strerror}") from None
    return file


def _file_name(id: str) -> str:
    """Make a file's name from a volume's ID, which never contains `/` or `%`. A leading dot is escaped, because it
    would hide the file. A long ID is cut, and gets a hash to stay unique."""
    name = f"%2E{id[1:]}" if id.startswith(".") else id
    data = name.encode()
    if len(data) <= _LONGEST_NAME:
        return name

    return f"{data[:_LONGEST_NAME].decode(errors='ignore')}%{hashlib.sha256(data).hexdigest()[:16]}"


def _tell_of_others(directory: Path, namespace: str, written: set[Path]) -> None:
    """Warn about files of an earlier export whose volumes are gone, because `apply` would register them again."""
    found = (file for file in sorted(directory.glob(f"{namespace}/*")) if file.suffix.lower() in SUFFIXES)
    others = [str(file) for file in found if file not in written]
    if others:
        shown = ", ".join(others[:_SHOWN]) + ("…" if len(others) > _SHOWN else "")
        complain(f"Warning: {len(others)} file(s) are of no volume that was exported: {shown}")
