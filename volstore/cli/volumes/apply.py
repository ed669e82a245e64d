"""Keeps volumes in files: `volstore volume apply` shows what the files would change and registers them, and `volstore
volume export` writes such files.

Files of other kinds have their own commands, such as `namespace apply` and `node pool apply`.
"""

from __future__ import annotations

import stat
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, NoReturn

import click

from volstore.cli.volumes.bin_table import kept_volumes, show_choice
from volstore.cli.volumes.definitions import (
    CHANGED,
    CREATED,
    SAME,
    UNKNOWN,
    Change,
    Key,
    change,
    definitions_of_backup,
    read_definitions,
)
from volstore.cli.volumes.readings import Readings
from volstore.cli_common.arguments import (
    LARGEST_FILE_BYTES,
    SingleDash,
    complete_volume,
    connected,
    read_file,
    stale_option,
)
from volstore.cli_common.output import FORMS, Failed, complain, echo, failing, write_private
from volstore.cli_common.paging import listed
from volstore.cli_common.questions import confirm, yes_option
from volstore.cli_common.terminal import progress
from volstore.client import ClientError, SyncClient
from volstore.common.text import printable

_SUFFIXES = (".hcl", ".json")
_DIFFERS = 2
"""With --dry-run, the command exits with this code if something would change."""
_REFUSED = "refused"


@click.command(
    cls=SingleDash,
    short_help="Make volumes match their files.",
    examples=[
        "volstore volume apply db1.hcl",
        "volstore volume apply --dry-run --prune volumes/",
    ],
)
@click.argument("paths", metavar="FILE|DIR…", nargs=-1, required=True, type=click.Path(allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Change nothing; exit 2 if something would change.")
@click.option("--prune", is_flag=True, help="Deregister volumes of the same namespaces that are in no file.")
@yes_option
@click.option(
    "--secrets", "compare_secrets", is_flag=True, help="Compare secrets and mount flags, too, by a registry backup."
)
@click.option(
    "--backup-key-file", metavar="FILE", type=click.Path(path_type=Path), help="Opens encrypted registry backups."
)
@connected
def apply(
    client: SyncClient,
    paths: tuple[str, ...],
    dry_run: bool,
    prune: bool,
    yes: bool,
    compare_secrets: bool,
    backup_key_file: Path | None,
) -> None:
    """Register the volumes in files, and in the .hcl and .json files of folders, unless they are unchanged.

    First it shows what changes. Fields that a file leaves out stay the same, secrets too. No read shows secrets and
    mount flags, so those in files are set each time, unless --secrets compares them; that takes the right to save a
    backup.

    Whatever else is in a folder is skipped with a warning. A volume that somebody else changes meanwhile is refused. A
    volume that is refused stops no other; the exit code is 1 then.
    """
    files, unreadable = files_in(paths)
    given = read_volumes(files, client.connection.namespace)
    with failing("reading volumes"):
        there, indexes = (
            definitions_of_backup(client, backup_key_file) if compare_secrets else _as_read(client, given.keys())
        )

    changes = [change(definition, there.get(key), hidden=not compare_secrets) for key, definition in given.items()]
    namespaces = {namespace for namespace, _ in given}
    surplus = sorted(key for key in there.keys() - given.keys() if prune and key[0] in namespaces)
    if surplus and unreadable:
        raise Failed(f"Nothing was changed: --prune could deregister the volumes of {printable(unreadable[0])}")
    _show(changes, surplus)
    _tell_of_other_disks(client, given, there)
    if dry_run:
        _end_dry_run(changes, surplus)
    if surplus:
        confirm(f"Deregister {len(surplus)} volume(s)?", yes=yes)
    _do(client, changes, surplus, Readings(indexes, there, hidden=not compare_secrets))


def read_volumes(files: Sequence[str], namespace: str) -> dict[Key, dict[str, Any]]:
    """Read the volumes of these files, and return them by namespace and ID. A volume that names no namespace gets
    `namespace`. Raises Failed."""
    from volstore.formats.hcl.volume_file import VolumeFileError, parse

    found: dict[Key, dict[str, Any]] = {}
    wrong: list[str] = []
    for text, name in (read_file(file, LARGEST_FILE_BYTES) for file in files):
        try:
            volumes = parse(text, name).volumes
        except VolumeFileError as error:
            wrong.append(str(error))
            continue
        for volume in volumes:
            volume["Namespace"] = volume.get("Namespace") or namespace or "default"
            key = volume["Namespace"], volume["ID"]
            if key[0] == "*":
                wrong.append(f"{name}: volume {key[1]} names no namespace, and --namespace='*' is none to put it in")
            if key in found:
                wrong.append(f"{name}: volume {'/'.join(key)} is in another file, too")
            found[key] = volume
    for fault in wrong:
        complain(f"Error: {fault}")
    if wrong:
        raise Failed("Nothing was changed")
    return found


def files_in(paths: Sequence[str]) -> tuple[list[str], list[str]]:
    """Expand folders to the files in them. Returns the files to read, and the entries that may hold volumes but can't
    be read. Each skipped entry gets a warning. Raises Failed."""
    files: list[str] = []
    unreadable: list[str] = []
    for path in paths:
        try:
            found = [path] if path == "-" or not Path(path).is_dir() else list(_walk(Path(path), unreadable))
        except OSError as error:
            raise Failed(f"Failed to read {path}: {error.strerror}") from None
        if not found:
            raise Failed(f"Error: there are no .hcl or .json files in {path}")
        files += found
    return files, unreadable


def _walk(folder: Path, unreadable: list[str]) -> Iterator[str]:
    for entry in sorted(folder.iterdir()):
        try:
            if entry.name.startswith("."):
                _skip(entry, "it is hidden")
            elif entry.is_dir() and entry.is_symlink():
                _skip(entry, "it is a link to a folder")
            elif entry.is_dir():
                yield from _walk(entry, unreadable)
            elif entry.suffix.lower() in (".yaml", ".yml"):
                _skip(entry, "YAML is not read: use HCL or JSON")
            elif entry.suffix.lower() not in _SUFFIXES:
                _skip(entry, "its name doesn't end in .hcl or .json")
            elif stat.S_ISREG(entry.stat().st_mode):
                yield str(entry)
            else:
                _skip(entry, "it is no regular file")
        except OSError as error:
            _skip(entry, str(error.strerror))
            unreadable.append(str(entry))


def _skip(entry: Path, why: str) -> None:
    complain(printable(f"Warning: skipped {entry}: {why}"))


def _as_read(client: SyncClient, given: Collection[Key]) -> tuple[dict[Key, dict[str, Any]], dict[Key, int]]:
    """Read from the server the definition and the ModifyIndex of each given volume. The other volumes in their
    namespaces are returned too, with empty definitions, because only their existence matters."""
    indexes: dict[Key, int] = {}
    for namespace in sorted({namespace for namespace, _ in given}):
        rows = listed(client, "/v1/volumes", type="csi", namespace=namespace)
        indexes |= {(namespace, row["ID"]): row["ModifyIndex"] for row in rows}
        if not client.of_volstore:
            raise Failed(f"Error: {client.connection.address} is no volstore; register volumes there one by one")
    others: dict[Key, dict[str, Any]] = {key: {} for key in indexes if key not in given}
    return others | read_definitions(client, [key for key in indexes if key in given]), indexes


def _show(changes: Sequence[Change], surplus: Sequence[Key]) -> None:
    """Show the planned changes."""
    for planned in changes:
        if planned.kind != SAME:
            details = f": {', '.join(planned.differences)}" if planned.differences else ""
            echo(printable(f"{planned.kind} {planned.name}{details}"))
    for key in surplus:
        echo(printable(f"- {'/'.join(key)}"))


def _tell_of_other_disks(
    client: SyncClient, given: dict[Key, dict[str, Any]], there: dict[Key, dict[str, Any]]
) -> None:
    """List a volume's former disks if its file names another disk than it has, as a file from before a revert does."""
    for key, volume in given.items():
        named, present = volume.get("ExternalID"), there.get(key, {}).get("ExternalID")
        if not named or not present or named == present:
            continue
        with failing("querying the bin"):
            rows = kept_volumes(client, key[1], namespace=key[0])
        if rows:
            heading = f'Warning: the file of volume {"/".join(key)} names the disk "{named}"'
            show_choice(f'{heading}, but its present data is on "{present}". Its former disks:', rows)


def _end_dry_run(changes: Sequence[Change], surplus: Sequence[Key]) -> NoReturn:
    kinds = Counter(change.kind for change in changes)
    echo(f"{kinds[CREATED]} to create, {kinds[CHANGED]} to change, {len(surplus)} to deregister; nothing was changed")
    raise click.exceptions.Exit(_DIFFERS if kinds[CREATED] or kinds[CHANGED] or surplus else 0)


def _do(client: SyncClient, changes: Sequence[Change], surplus: Sequence[Key], readings: Readings) -> None:
    """Register and deregister, and print the results. Raises Failed if something failed."""
    from volstore.cli.volumes.bulk import REMOVED, deregister, register

    done: Counter[str] = Counter()
    stopped = ""
    wanted = [change for change in changes if change.kind != SAME]
    try:
        with progress("Applying volumes", len(wanted) + len(surplus)) as show:
            for kind, name, refusal in chain(register(client, wanted, readings), deregister(client, surplus, readings)):
                if refusal:
                    complain(f"Error: {name}: {refusal}")
                done[_REFUSED if refusal else kind] += 1
                show(done.total)
    except ClientError as error:
        stopped = f"Error applying volumes: {error}; run it again to go on"
    words = {CREATED: "created", CHANGED: "changed", UNKNOWN: "set again", REMOVED: "deregistered"}
    summary = [f"{done[kind]} {word}" for kind, word in words.items() if done[kind]]
    left = len(changes) + len(surplus) - done.total()
    if left:
        summary.append(f"{left} unchanged")
    if summary:
        echo(", ".join(summary))
    if stopped or done[_REFUSED]:
        raise Failed(stopped or f"{done[_REFUSED]} volume(s) couldn't be changed")


# `volstore volume export` writes volumes to files that `volume apply` can read.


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
    if Path(out).suffix in _SUFFIXES and not Path(out).is_dir():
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
        keys: list[Key] = sorted((row["Namespace"], row["ID"]) for row in listed(client, "/v1/volumes", type="csi"))
        found = read_definitions(client, [key for key in keys if not wanted or key[1] in wanted])
    return list(found.values())


def _with_secrets(client: SyncClient, key_file: Path | None, wanted: set[str]) -> list[dict[str, Any]]:
    namespace = _namespace(client)
    definitions, _ = definitions_of_backup(client, key_file)
    return [
        volume
        for key, volume in sorted(definitions.items())
        if namespace in ("*", key[0]) and (not wanted or key[1] in wanted)
    ]


def _namespace(client: SyncClient) -> str:
    """Return the namespace to export; `*` stands for all namespaces."""
    return client.connection.namespace or "default"


def _text(volumes: list[dict[str, Any]], as_json: bool) -> str:
    from volstore.formats.hcl import volume_file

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
    import hashlib

    return f"{data[:_LONGEST_NAME].decode(errors='ignore')}%{hashlib.sha256(data).hexdigest()[:16]}"


def _tell_of_others(directory: Path, namespace: str, written: set[Path]) -> None:
    """Warn about files of an earlier export whose volumes are gone, because `apply` would register them again."""
    found = (file for file in sorted(directory.glob(f"{namespace}/*")) if file.suffix.lower() in _SUFFIXES)
    others = [str(file) for file in found if file not in written]
    if others:
        shown = ", ".join(others[:_SHOWN]) + ("…" if len(others) > _SHOWN else "")
        complain(f"Warning: {len(others)} file(s) are of no volume that was exported: {shown}")
