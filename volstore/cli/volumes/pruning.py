"""Decides which volumes `volume apply --prune` removes, and refuses a scope that looks like a slip."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from volstore.cli.volumes.definitions import Key
from volstore.cli.volumes.files import SUFFIXES
from volstore.cli_common.output import Failed
from volstore.cli_common.paging import listed
from volstore.client import SyncClient, segment
from volstore.common.text import printable

EVERY = "*"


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

    def surplus(self, client: SyncClient, given: Collection[Key], unreadable: Sequence[str]) -> dict[Key, int]:
        """Return the ModifyIndex of each volume to remove. Raises ClientError and Failed."""
        if self.namespace != EVERY and all(key[0] != self.namespace for key in given):
            client.get(f"/v1/namespace/{segment(self.namespace)}")  # A misspelt namespace would be listed as empty.
        rows = listed(client, "/v1/volumes", type="csi", namespace=self.namespace, filter=self.filter)
        found = {key: row["ModifyIndex"] for row in rows if (key := (row["Namespace"], row["ID"])) not in given}
        if found and unreadable:
            raise Failed(f"Nothing was changed: --prune could deregister the volumes of {printable(unreadable[0])}")
        for namespace in sorted({key[0] for key in found}):
            if (forgotten := self._forgotten_folder(namespace, given)) is not None:
                raise Failed(
                    printable(
                        f"Nothing was changed: --prune would deregister volumes of namespace {namespace}, but its "
                        f"folder {forgotten} was given only in part or not at all. Give that whole folder"
                    )
                )
        return found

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
