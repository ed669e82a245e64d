"""Finds the files in folders, and reads their objects. What can't be read is an error, and never an absent object."""

import re
import stat
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from volstore.common.text import printable
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.terminal.arguments import LARGEST_FILE_BYTES, read_file
from volstore.terminal.output import Failed, complain
lazy from volstore.formats.hcl import registry_file

SUFFIXES = (".hcl", ".json")
YAML = (".yaml", ".yml")
FOLDERS = {kind: {plans.CLASS: "classes", plans.POLICY: "policies"}.get(kind, f"{kind}s") for kind in plans.KINDS}
"""`volstore export` writes the files of each kind into this folder."""

Name = tuple[str, str]
"""An object is identified by its kind and its name (`plans.name_of`)."""


@dataclass(slots=True)
class Repository:
    """The objects of some files, the file of each object, and the text of each file."""

    objects: dict[Name, Definition] = field(default_factory=dict)
    origins: dict[Name, str] = field(default_factory=dict)
    texts: dict[str, str] = field(default_factory=dict)

    def place(self, name: Name, complaint: str) -> str:
        """Return FILE:LINE for a server's complaint about an object. The server knows no lines, so this takes the
        object's first line that has a value or a key which the complaint quotes, or else the line of its name."""
        if (file := self.origins.get(name)) not in self.texts:
            return file or ""
        definition, lines = self.objects[name], self.texts[file].splitlines()
        own = str(definition.get("ID") or definition.get("Name") or definition.get("Selector"))
        first = next((number for number, line in enumerate(lines) if f'"{own}"' in line), 0)
        start = first if sum(origin == file for origin in self.origins.values()) > 1 else 0
        parts = (part for word in _WORD.findall(complaint) for part in (word, *word.split(".")[::-1]))
        words = [word for word in map(_folded, parts) if word != _folded(own)]
        values = set(map(_folded, _texts_in(definition))) - {"policy"}
        inner = (key for value in definition.values() if isinstance(value, dict) for key in value)
        keys = set(map(_folded, (*definition, *inner))) - {"id", "name", "namespace", "rules"}
        found = (
            number
            for word in (*(it for it in words if it in values), *(it for it in words if it in keys))
            for number, line in enumerate(lines[start:], start)
            if word in map(_folded, _WORD.findall(line))
        )
        return f"{file}:{next(found, first) + 1}"


_WORD = re.compile(r"\w[-\w./]*\w|\w")


def _folded(word: str) -> str:
    """A key has underscores in a file, and capitals in the API."""
    return word.lower().replace("_", "")


def _texts_in(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield from _WORD.findall(value) if "\n" in value else [value]
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _texts_in(inner)


def read_objects(files: Sequence[str], namespace: str, kind: str = "") -> Repository:
    """Read these files, all of which must be of this `kind` if one is given. A volume that names no namespace gets
    `namespace`. Raises Failed."""
    found, wrong = Repository(), list[str]()
    for text, file in (read_file(file, LARGEST_FILE_BYTES) for file in files):
        try:
            content = registry_file.parse(text, file, kind)
        except registry_file.FileError as error:
            wrong.append(str(error))
            continue
        for warning in content.warnings:
            complain(f"Warning: {warning}")
        if content.kind == registry_file.SAVED_PLAN:
            complain(f"Warning: skipped {file}: it is a saved plan")
        found.texts[file] = text
        for definition in content.definitions:
            if fault := _add(found, content.kind, definition, file, namespace or "default"):
                wrong.append(fault)
    for fault in wrong:
        complain(f"Error: {fault}")
    if wrong:
        raise Failed("Nothing was changed")
    return found


def _add(found: Repository, kind: str, definition: Definition, file: str, namespace: str) -> str:
    """Returns the object's fault, or ""."""
    if kind == plans.VOLUME:
        definition["Namespace"] = definition.get("Namespace") or namespace
    name = kind, plans.name_of(kind, definition)
    earlier = found.place(name, "")
    found.objects[name], found.origins[name] = definition, file
    if kind == plans.VOLUME and (not isinstance(definition["Namespace"], str) or "/" in definition["Namespace"]):
        fault = f"the namespace of volume {definition['ID']} must be a name"
    elif kind == plans.VOLUME and definition["Namespace"] == "*":
        fault = f"volume {definition['ID']} names no namespace, and --namespace='*' is none to put it in"
    else:
        fault = earlier and f"{kind} {name[1]} is in another file, too: {earlier}"
    return fault and f"{found.place(name, '')}: {fault}"


@dataclass(slots=True)
class Found:
    """The `files` to read, and the files that are `skipped` for their names."""

    files: list[str] = field(default_factory=list)
    skipped: list[Path] = field(default_factory=list)


def files_in(paths: Sequence[str], *, may_be_empty: Callable[[Path], bool] = lambda folder: False) -> Found:
    """Expand folders to the files in them. Each entry that is left out gets a warning. Raises Failed."""
    found, seen = Found(), set[Path]()
    for path in paths:
        if path == "-" or not Path(path).is_dir():
            found.files.append(path)
            continue
        try:
            is_known = Path(path).resolve() in seen
            files = list(_walk(Path(path), root_of(Path(path)), seen, found))
        except OSError as error:
            raise Failed(f"Failed to read {error.filename or path}: {error.strerror}") from None
        if not (files or is_known or may_be_empty(Path(path))):
            raise Failed(f"Error: there are no .hcl or .json files in {path}")
        found.files += files
    return found


def root_of(folder: Path) -> Path:
    """The top of the folder's repository. Without git, that is the current folder if it is above the folder."""
    folder, here = folder.resolve(), Path.cwd()
    top = next((above for above in (folder, *folder.parents) if (above / ".git").exists()), None)
    return top or (here if folder.is_relative_to(here) else folder.parent)


def _walk(folder: Path, root: Path, seen: set[Path], found: Found) -> Iterator[str]:
    """`seen` has the real paths that were met, because links may lead to them again. Raises OSError and Failed."""
    if (real := folder.resolve()) in seen:
        return
    seen.add(real)
    for entry in sorted(folder.iterdir()):
        if entry.name.startswith("."):
            _skip(entry, "it is hidden", found)
            continue
        target = _followed(entry, root) if entry.is_symlink() else real / entry.name
        mode = target.stat().st_mode
        if stat.S_ISDIR(mode):
            yield from _walk(entry, root, seen, found)
        elif entry.suffix.lower() in YAML:
            _skip(entry, "YAML is not read: use HCL or JSON", found)
        elif entry.suffix.lower() not in SUFFIXES:
            _skip(entry, "its name doesn't end in .hcl or .json", found)
        elif not stat.S_ISREG(mode):
            raise Failed(printable(f"Failed to read {entry}: it is no regular file"))
        elif (known := target / entry.name) not in seen:  # Under another name, the same rules are another policy.
            seen.add(known)
            yield str(entry)


def _followed(link: Path, root: Path) -> Path:
    """No review has seen what a link finds outside the repository, and another checkout may find something else."""
    if not link.exists():
        raise Failed(printable(f"Failed to read {link}: it is a link to {link.readlink()}, which doesn't exist"))
    if not (target := link.resolve()).is_relative_to(root):
        raise Failed(printable(f"Failed to read {link}: it is a link to {target}, which is outside {root}"))
    return target


def _skip(entry: Path, why: str, found: Found) -> None:
    if entry.name != ".git":
        complain(printable(f"Warning: skipped {entry}: {why}"))
    found.skipped.append(entry)
