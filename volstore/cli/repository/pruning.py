"""Refuses a `--prune` whose arguments or checkout look like a slip. The server decides what is in no file."""

import os
import subprocess
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from volstore.cli.repository.files import FOLDERS, SUFFIXES, YAML, Found, Name, root_of
from volstore.common.text import printable
from volstore.formats.hcl.registry_file import FileError, parse
from volstore.protocol import plans
from volstore.terminal.arguments import LARGEST_FILE_BYTES, read_file
from volstore.terminal.output import Failed

EVERY = "*"
_SPARSE, _SUBMODULE = "S", "160000"
"""`git ls-files` gives this status to a file outside a sparse checkout, and this mode to a submodule."""


@dataclass(frozen=True, slots=True)
class Scope:
    """The `folders` have all files of the scope. Its volumes are those of `namespace` that match `filter`."""

    namespace: str
    filter: str
    folders: Sequence[Path]

    def may_be_empty(self, folder: Path) -> bool:
        """A failed checkout or a slip leaves an empty folder too, so only its name can say that it is meant."""
        return self.namespace != EVERY and (
            folder.resolve().name == self.namespace or _has_folder(folder, self.namespace)
        )

    def refuse_slips(self, surplus: Collection[Name], given: Collection[Name], found: Found) -> None:
        """Raise Failed if there is a reason to think that the `surplus` objects have files, which weren't read."""
        if slip := next(self._slips(surplus, given, found), None):
            raise Failed(printable(f"Nothing was changed: {slip}"))

    def _slips(self, surplus: Collection[Name], given: Collection[Name], found: Found) -> Iterator[str]:
        for folder in self.folders:
            for entry in _not_checked_out(folder):
                yield (
                    f"git hasn't checked out {entry}, so --prune could remove its objects. Check out the whole "
                    "folder with its submodules, or give only a namespace that is complete, and its folder"
                )
        for file in found.skipped:
            for kind, name in _held_by(file, surplus):
                yield (
                    f"--prune would remove {name}, which is in the skipped file {file}. To keep the {kind}, make that "
                    f"a visible .hcl or .json file; to prune the {kind}, delete the file"
                )
        present = set(map(_folder_of, given))
        for name in sorted(set(map(_folder_of, surplus))):
            if (forgotten := self._forgotten_folder(name, is_absent=name not in present)) is not None:
                yield (
                    f"--prune would remove objects that belong into {name}/, but {forgotten} was given only in part "
                    "or not at all. Give that whole folder, or narrow the scope"
                )

    def _forgotten_folder(self, name: str, *, is_absent: bool) -> Path | None:
        """Find the folder of a namespace or of a kind, as an export names it, above or beside the given folders. With a
        filter, a part of that folder may be all that is meant."""
        folders = [folder.resolve() for folder in self.folders]
        for folder in folders:
            is_part = folder.parent.name == name and not self.filter
            near = [folder.parent / name, folder.parent / FOLDERS[plans.VOLUME] / name, folder.parent.parent / name]
            beside = [
                own for own in near[: 3 if name in FOLDERS.values() else 2] if own.is_relative_to(root_of(folder))
            ]
            for own in [folder.parent] if is_part else beside * is_absent:
                files = (file for file in own.rglob("*") if file.suffix.lower() in SUFFIXES)
                if any(not any(map(file.is_relative_to, folders)) for file in files):
                    return own
        return None


def _folder_of(name: Name) -> str:
    return name[1].partition("/")[0] if name[0] == plans.VOLUME else FOLDERS[name[0]]


def _held_by(file: Path, names: Collection[Name]) -> list[Name]:
    """Return those of these objects that a skipped file describes. A YAML file is judged by its name."""
    if file.suffix.lower() in YAML:
        return [name for name in names if name[1].rpartition("/")[2] == file.stem]
    if not file.is_file():
        return []
    try:
        kind, definitions, _ = parse(read_file(str(file), LARGEST_FILE_BYTES)[0], file.name.lstrip("."))
    except Failed, FileError:  # Most skipped files describe no object.
        return []
    held = {plans.name_of(kind, definition) for definition in definitions}
    # The name of a volume whose file has no namespace begins with a slash.
    return [name for name in names if name[0] == kind and held & {name[1], f"/{name[1].partition('/')[2]}"}]


def _not_checked_out(folder: Path) -> Iterator[Path]:
    """Yield the files that a sparse checkout has left out of the folder, and the submodules that are empty."""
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
