"""Decides which volumes `volume apply --prune` removes, and refuses a scope that looks like a slip."""

import os
import subprocess
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from volstore.cli.repository.files import SUFFIXES, YAML, Found
from volstore.cli.volumes.definitions import Key
from volstore.client import SyncClient, segment
from volstore.common.text import printable
from volstore.formats.hcl.volume_file import VolumeFileError, parse
from volstore.terminal.arguments import LARGEST_FILE_BYTES, read_file
from volstore.terminal.output import Failed
from volstore.terminal.paging import listed

EVERY = "*"
_SPARSE, _SUBMODULE = "S", "160000"
"""`git ls-files` gives this status to a file outside a sparse checkout, and this mode to a submodule."""


@dataclass(frozen=True, slots=True)
class Scope:
    """The volumes of `namespace` that match `filter` are pruned, unless they are in one of the `folders`."""

    namespace: str
    filter: str
    folders: Sequence[Path]

    def has(self, namespace: str) -> bool:
        return self.namespace in (EVERY, namespace)

    def may_be_empty(self, folder: Path) -> bool:
        """A failed checkout or a slip leaves an empty folder too, so only its name can say that it is meant."""
        return self.namespace != EVERY and (
            folder.resolve().name == self.namespace or _has_folder(folder, self.namespace)
        )

    def surplus(self, client: SyncClient, given: Collection[Key], found: Found) -> dict[Key, int]:
        """Return the ModifyIndex of each volume to remove. Raises ClientError and Failed."""
        if self.namespace != EVERY and all(key[0] != self.namespace for key in given):
            client.get(f"/v1/namespace/{segment(self.namespace)}")  # A misspelt namespace would be listed as empty.
        rows = listed(client, "/v1/volumes", type="csi", namespace=self.namespace, filter=self.filter)
        surplus = {key: row["ModifyIndex"] for row in rows if (key := (row["Namespace"], row["ID"])) not in given}
        if surplus and (slip := next(self._slips(surplus, given, found), None)):
            raise Failed(printable(f"Nothing was changed: {slip}"))
        return surplus

    def _slips(self, surplus: Collection[Key], given: Collection[Key], found: Found) -> Iterator[str]:
        """Yield the reasons to think that the `surplus` volumes do have files, which weren't read."""
        for entry in found.unreadable:
            yield f"--prune could deregister the volumes of {entry}"
        for folder in self.folders:
            for entry in _not_checked_out(folder):
                yield (
                    f"git hasn't checked out {entry}, so --prune could deregister its volumes. Check out the whole "
                    "folder with its submodules, or give only a namespace that is complete, and its folder"
                )
        for file in found.skipped:
            for key in _held_by(file, surplus):
                yield (
                    f"--prune would deregister {'/'.join(key)}, which is in the skipped file {file}. To keep the "
                    "volume, make that a visible .hcl or .json file; to prune the volume, delete the file"
                )
        for namespace in sorted({key[0] for key in surplus}):
            if (forgotten := self._forgotten_folder(namespace, given)) is not None:
                yield (
                    f"--prune would deregister volumes of namespace {namespace}, but its folder {forgotten} was given "
                    "only in part or not at all. Give that whole folder"
                )

    def _forgotten_folder(self, namespace: str, given: Collection[Key]) -> Path | None:
        """Find the namespace's folder, as `volume export` names it, above or beside the given folders. With a filter, a
        part of that folder may be all that is meant."""
        folders = [folder.resolve() for folder in self.folders]
        is_absent = all(key[0] != namespace for key in given)
        for folder in folders:
            is_part = folder.parent.name == namespace and not self.filter
            own = folder.parent if is_part else folder.parent / namespace
            if (is_part or is_absent) and any(
                file.suffix.lower() in SUFFIXES and not any(map(file.is_relative_to, folders))
                for file in own.rglob("*")
            ):
                return own
        return None


def _held_by(file: Path, keys: Collection[Key]) -> list[Key]:
    """Return those of these volumes that a skipped file describes. A YAML file is judged by its name."""
    if file.suffix.lower() in YAML:
        return [key for key in keys if key[1] == file.stem]
    try:
        volumes = parse(*read_file(str(file), LARGEST_FILE_BYTES)).volumes if file.is_file() else []
    except Failed, VolumeFileError:  # Most skipped files are no volume files.
        return []
    namespaces = {volume["ID"]: volume.get("Namespace") for volume in volumes}
    return [key for key in keys if key[1] in namespaces and namespaces[key[1]] in (None, "", key[0])]


def _not_checked_out(folder: Path) -> Iterator[Path]:
    """Yield the volume files that a sparse checkout has left out of the folder, and the submodules that are empty."""
    command = ["git", "-C", str(folder), "ls-files", "-z", "-t", "--stage"]
    try:
        index = subprocess.run(command, capture_output=True, check=False).stdout  # It is empty outside a repository.
    except FileNotFoundError:
        return
    for line in os.fsdecode(index).split("\0")[:-1]:
        about, _, name = line.partition("\t")
        (status, mode, *_), entry = about.split(), folder / name
        if mode == _SUBMODULE:
            if not any(entry.glob("*")):
                yield entry
        elif status == _SPARSE and entry.suffix.lower() in SUFFIXES and not entry.exists():
            yield entry


def _has_folder(parent: Path, name: str) -> bool:
    return any(entry.name == name and entry.is_dir() for entry in parent.iterdir())


def scope_of(paths: Sequence[str], namespace: str, filter_: str | None) -> Scope:
    """Check the arguments of --prune. `namespace` must come from the command line, because a variable or a context that
    was set for another purpose must not decide what is removed. Raises Failed."""
    if not namespace:
        raise Failed(
            "Error: --prune needs the namespace in which it deregisters: give --namespace=NAME, or '*' for all"
        )
    if filter_ is not None and not filter_.strip():
        raise Failed("Error: --filter is empty, and so would let --prune deregister any volume")
    for path in paths:
        if path == "-" or not Path(path).is_dir():
            raise Failed(
                printable(f"Error: --prune needs the folders that have all the files, and {path} is no folder")
            )
    return Scope(namespace, filter_ or "", [Path(path) for path in paths])
