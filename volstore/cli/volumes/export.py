"""`volstore volume export`: writes volumes to files for `volume apply`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from volstore.cli.common.arguments import SingleDash, complete_volume, connected
from volstore.cli.common.output import Failed, complain, echo, failing, write_private
from volstore.cli.volumes.definitions import Key, listed, of_row, read_definitions, rows_of_backup
from volstore.client import SyncClient

_STDOUT = "-"
_LONGEST_NAME = 200
"""The most bytes of an ID in a file's name: file systems allow 255 in all."""
_SHOWN = 10
"""The most files named in a warning."""


@click.command(
    "export",
    cls=SingleDash,
    short_help="Write volumes as files that `apply` takes.",
    examples=["volstore volume export db1", "volstore volume export -namespace='*' -o volumes"],
)
@click.argument("volume_ids", metavar="[ID…]", nargs=-1, shell_complete=complete_volume)
@click.option("-o", "--out", default=_STDOUT, metavar="DIR", help="A file for each, as DIR/NAMESPACE/ID.hcl. [stdout]")
@click.option("--json", "as_json", is_flag=True, help="Write JSON, as `PUT /v1/volumes` takes it, and not HCL.")
@click.option("--secrets", "with_secrets", is_flag=True, help="With secrets and mount flags, from a backup.")
@click.option("--backup-key-file", metavar="FILE", type=click.Path(path_type=Path), help="Opens encrypted backups.")
@connected
def export(
    client: SyncClient,
    volume_ids: tuple[str, ...],
    out: str,
    as_json: bool,
    with_secrets: bool,
    backup_key_file: Path | None,
) -> None:
    """Write the volumes with these IDs, or all of the namespace (`-namespace='*'`: of all namespaces).

    Reads show no secrets, and mount flags as [REDACTED]. `apply` and `register` keep the present ones. For an empty
    registry, --secrets writes them into the files, which only you can read then. It reads them from a backup, so it
    needs the right to save one.
    """
    if Path(out).suffix in (".hcl", ".json") and not Path(out).is_dir():
        raise click.UsageError(f"-o names a folder; for one file write: > {out}")
    if with_secrets:
        volumes = _with_secrets(client, backup_key_file, set(volume_ids))
    else:
        volumes = _as_read(client, set(volume_ids))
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


def _as_read(client: SyncClient, wanted: set[str]) -> list[dict[str, Any]]:
    with failing("exporting volumes"):
        keys: list[Key] = sorted((row["Namespace"], row["ID"]) for row in listed(client, "/v1/volumes", type="csi"))
        found = read_definitions(client, [key for key in keys if not wanted or key[1] in wanted])
    return [volume | {"Secrets": None} for volume in found.values()]


def _with_secrets(client: SyncClient, key_file: Path | None, wanted: set[str]) -> list[dict[str, Any]]:
    namespace = _namespace(client)
    return [
        of_row(row)
        for key, row in sorted(rows_of_backup(client, key_file).items())
        if namespace in ("*", key[0]) and (not wanted or key[1] in wanted)
    ]


def _namespace(client: SyncClient) -> str:
    """The namespace of an export; `*` for all."""
    return client.connection.namespace or "default"


def _text(volumes: list[dict[str, Any]], as_json: bool) -> str:
    from volstore.formats.hcl import volume_file

    if as_json:
        return volume_file.as_json(volumes)
    if len(volumes) == 1:
        return volume_file.as_hcl(volumes[0])
    return "\n".join(map(volume_file.as_block, volumes))


def _write(directory: Path, volume: dict[str, Any], as_json: bool, *, private: bool) -> Path:
    """Write the file into the folder of its namespace."""
    file: Path = directory / volume["Namespace"] / f"{_file_name(volume['ID'])}.{'json' if as_json else 'hcl'}"
    text = _text([volume], as_json).encode()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        if private:
            write_private(file, text)
        else:
            file.unlink(missing_ok=True)  # Somebody may have laid a link there.
            with file.open("xb") as new:
                new.write(text)
    except OSError as error:
        raise Failed(f"Error writing {file}: {error.strerror}") from None
    return file


def _file_name(id: str) -> str:
    """The file's name for an ID. IDs have neither `/` nor `%`. A leading dot is replaced, as it would hide the file,
    and a long ID is cut."""
    name = f"%2E{id[1:]}" if id.startswith(".") else id
    data = name.encode()
    if len(data) <= _LONGEST_NAME:
        return name
    import hashlib

    return f"{data[:_LONGEST_NAME].decode(errors='ignore')}%{hashlib.sha256(data).hexdigest()[:16]}"


def _tell_of_others(directory: Path, namespace: str, written: set[Path]) -> None:
    """Warn about files of an earlier export whose volumes are gone: `apply` would register them again."""
    found = (file for file in sorted(directory.glob(f"{namespace}/*")) if file.suffix in (".hcl", ".json"))
    others = [str(file) for file in found if file not in written]
    if others:
        shown = ", ".join(others[:_SHOWN]) + ("…" if len(others) > _SHOWN else "")
        complain(f"Warning: {len(others)} file(s) are of no volume that was exported: {shown}")
