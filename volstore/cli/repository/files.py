"""Finds volume files in folders, and reads their volumes."""

import stat
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from volstore.cli.volumes.definitions import Key
from volstore.common.text import printable
from volstore.terminal.arguments import LARGEST_FILE_BYTES, read_file
from volstore.terminal.output import Failed, complain
lazy from volstore.formats.hcl.volume_file import VolumeFileError, parse

SUFFIXES = (".hcl", ".json")
YAML = (".yaml", ".yml")


def read_volumes(files: Sequence[str], namespace: str) -> tuple[dict[Key, dict[str, Any]], dict[Key, str]]:
    """Read the volumes of these files, and return them and the names of their files by namespace and ID. A volume that
    names no namespace gets `namespace`. Raises Failed."""
    found: dict[Key, dict[str, Any]] = {}
    origins: dict[Key, str] = {}
    wrong: list[str] = []
    for text, name in (read_file(file, LARGEST_FILE_BYTES) for file in files):
        try:
            parsed = parse(text, name)
        except VolumeFileError as error:
            wrong.append(str(error))
            continue
        for warning in parsed.warnings:
            complain(f"Warning: {warning}")
        for volume in parsed.volumes:
            volume["Namespace"] = volume.get("Namespace") or namespace or "default"
            key = volume["Namespace"], volume["ID"]
            if not isinstance(key[0], str):
                wrong.append(f"{name}: the Namespace of volume {key[1]} must be a text")
                continue
            if key[0] == "*":
                wrong.append(f"{name}: volume {key[1]} names no namespace, and --namespace='*' is none to put it in")
            if key in found:
                wrong.append(f"{name}: volume {'/'.join(key)} is in another file, too: {origins[key]}")
            found[key], origins[key] = volume, name
    for fault in wrong:
        complain(f"Error: {fault}")
    if wrong:
        raise Failed("Nothing was changed")
    return found, origins


@dataclass(slots=True)
class Found:
    """The `files` to read, the files that are `skipped` for their names, and the entries that may hold volumes but are
    `unreadable`."""

    files: list[str] = field(default_factory=list)
    skipped: list[Path] = field(default_factory=list)
    unreadable: list[Path] = field(default_factory=list)


def files_in(paths: Sequence[str], *, may_be_empty: Callable[[Path], bool] = lambda folder: False) -> Found:
    """Expand folders to the files in them. Each entry that is left out gets a warning. Raises Failed."""
    found = Found()
    for path in paths:
        try:
            files = [path] if path == "-" or not Path(path).is_dir() else list(_walk(Path(path), found))
        except OSError as error:
            raise Failed(f"Failed to read {path}: {error.strerror}") from None
        if not files and not may_be_empty(Path(path)):
            raise Failed(f"Error: there are no .hcl or .json files in {path}")
        found.files += files
    return found


def _walk(folder: Path, found: Found) -> Iterator[str]:
    for entry in sorted(folder.iterdir()):
        try:
            if entry.name.startswith("."):
                _skip(entry, "it is hidden", found.skipped)
            elif entry.is_dir() and entry.is_symlink():
                _skip(entry, "it is a link to a folder", found.unreadable)
            elif entry.is_dir():
                yield from _walk(entry, found)
            elif entry.suffix.lower() in YAML:
                _skip(entry, "YAML is not read: use HCL or JSON", found.skipped)
            elif entry.suffix.lower() not in SUFFIXES:
                _skip(entry, "its name doesn't end in .hcl or .json", found.skipped)
            elif stat.S_ISREG(entry.stat().st_mode):
                yield str(entry)
            else:
                _skip(entry, "it is no regular file", found.skipped)
        except OSError as error:
            _skip(entry, str(error.strerror), found.unreadable)


def _skip(entry: Path, why: str, noted: list[Path]) -> None:
    complain(printable(f"Warning: skipped {entry}: {why}"))
    noted.append(entry)
