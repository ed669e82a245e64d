"""The plugins that make host volumes: the built-in mkdir, and programs as in Nomad's clients.

A program is called with `fingerprint`, `create` or `delete`, which is also in DHV_OPERATION. Other DHV_ variables
describe the volume. It answers in JSON: its version, or the volume's path and size. `create` may be called again for an
existing volume, which may have grown.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import TypeVar

import msgspec

from volstore.node import mountinfo, programs
from volstore.node.children import in_child
from volstore.node.work import HostVolume

FINGERPRINT_SECONDS = 5.0
CALL_SECONDS = 60.0
"""The time limit for a program to make or remove a volume."""
REMOVE_SECONDS = 600.0
"""The time limit for removing a directory."""
MKDIR, MKDIR_VERSION = "mkdir", "0.1.0"
_SHOWN = 500
_NAME = re.compile(r"[a-zA-Z0-9_-]{1,64}")
_ID = re.compile(r"[0-9a-f-]{36}")
_NEW, _TRASH = ".new-", ".deleted-"
T = TypeVar("T")


class CannotDo(Exception):
    """A volume can't be made or removed; the text says why."""


class Made(msgspec.Struct, frozen=True):
    """The result of `create`."""

    path: str
    bytes: int = 0


class _Version(msgspec.Struct, frozen=True):
    version: str


class _Failure(msgspec.Struct, frozen=True):
    """The answer of a failing program."""

    error: str


class HostVolumePlugins:
    """`volumes`: the directory for new volumes. `programs`: the directory of the programs. `node_id`: this node's
    ID."""

    def __init__(self, volumes: Path, programs: Path, node_id: str) -> None:
        self._volumes = volumes
        self._programs = programs
        self._node_id = node_id

    async def versions(self) -> tuple[dict[str, str], dict[str, str]]:
        """The plugins with their versions, and the errors of unusable ones."""
        found, refused = {MKDIR: MKDIR_VERSION}, {}
        for path in sorted(self._programs.iterdir()) if self._programs.is_dir() else ():
            try:
                if not _NAME.fullmatch(path.name) or path.name == MKDIR:
                    raise CannotDo("its name must be another than mkdir, of letters, digits, - and _")
                self._program(path.name)
                said = await self._call(path.name, "fingerprint", {}, FINGERPRINT_SECONDS)
                found[path.name] = _decoded(said, _Version).version
            except CannotDo as error:
                refused[path.name] = str(error)
        return found, refused

    async def create(self, volume: HostVolume) -> Made:
        """Raises CannotDo."""
        if not _ID.fullmatch(volume.id):
            raise CannotDo(f"{volume.id!r} is no volume's ID")
        if volume.plugin_id == MKDIR:
            return await self._make_directory(volume)
        made = _decoded(await self._call(volume.plugin_id, "create", _about(volume), CALL_SECONDS), Made)
        if not made.path.startswith("/") or made.bytes < 0:
            raise CannotDo(f"{volume.plugin_id} answered no absolute path, or a size below 0")
        return made

    async def delete(self, volume: HostVolume) -> None:
        """Delete a volume, if it exists. Raises CannotDo."""
        if not _ID.fullmatch(volume.id):
            raise CannotDo(f"{volume.id!r} is no volume's ID")
        if volume.plugin_id == MKDIR:
            await self._remove_directory(volume)
        else:
            await self._call(volume.plugin_id, "delete", _about(volume), CALL_SECONDS)

    async def _make_directory(self, volume: HostVolume) -> Made:
        try:
            mode = int(volume.parameters.get("mode") or "0700", 8)
            owner = [int(volume.parameters.get(name) or 0) for name in ("uid", "gid")]
            if not 0 <= mode <= 0o7777 or min(owner) < 0 or not volume.parameters.keys() <= {"mode", "uid", "gid"}:
                raise ValueError
        except ValueError:
            raise CannotDo('mkdir takes "mode" (octal), "uid" and "gid", as numbers from 0') from None
        path, new = self._volumes / volume.id, self._volumes / f"{_NEW}{volume.id}"

        def make() -> None:
            """Make the directory. An existing one stays unchanged. It gets its name only once it is complete."""
            self._prepare()
            if path.is_dir():
                return
            new.mkdir(exist_ok=True)
            os.chown(new, *owner, follow_symlinks=False)
            new.chmod(mode)
            new.rename(path)

        try:
            await in_child(make)
        except OSError as error:
            raise CannotDo(f"{path} can't be made: {error.strerror}") from None
        return Made(str(path))

    def _prepare(self) -> None:
        """Make the parent directory accessible for the volumes' users, regardless of the agent's umask. Raises
        OSError."""
        if not self._volumes.is_dir():
            self._volumes.mkdir(parents=True, exist_ok=True)
            self._volumes.chmod(0o711)

    async def _remove_directory(self, volume: HostVolume) -> None:
        path, trash = self._volumes / volume.id, self._volumes / f"{_TRASH}{volume.id}"
        table = mountinfo.read()
        if table.at(str(path)) or table.below(str(path)):
            raise CannotDo(f"something is mounted at or in {path}")

        def remove() -> None:
            # Rename it first, so that a crash doesn't leave half a volume. rmtree doesn't follow symbolic links.
            if path.is_dir() and not path.is_symlink() and not trash.exists():
                path.rename(trash)
            if trash.exists():
                shutil.rmtree(trash)

        try:
            await in_child(remove, timeout_seconds=REMOVE_SECONDS)
        except OSError as error:
            raise CannotDo(f"{path} can't be removed: {error.strerror}") from None

    def _program(self, name: str) -> Path:
        """The program's path. Raises CannotDo if others could have written it: it runs as root."""
        if not _NAME.fullmatch(name):
            raise CannotDo(f"there is no host volume plugin {name!r}")
        path = self._programs / name
        try:
            for one in (self._programs, path):
                found = one.stat()
                if found.st_uid not in (0, os.geteuid()) or found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
                    raise CannotDo(f"{one} must be root's, and writable by nobody else")
        except OSError as error:
            raise CannotDo(f"{path} can't be run: {error.strerror}") from None
        return path

    async def _call(self, name: str, operation: str, about: Mapping[str, str], seconds: float) -> str:
        path = self._program(name)
        environment = {
            "PATH": os.environ.get("PATH", os.defpath),
            "DHV_OPERATION": operation,
            "DHV_VOLUMES_DIR": str(self._volumes),
            "DHV_PLUGIN_DIR": str(self._programs),
            "DHV_NODE_ID": self._node_id,
            **about,
        }
        try:
            await in_child(self._prepare, about=str(self._volumes))
        except OSError as error:
            raise CannotDo(f"{self._volumes} can't be made: {error.strerror}") from None
        try:
            ended = await programs.run([str(path), operation], environment, seconds=seconds)
        except TimeoutError:
            raise CannotDo(f"{name} {operation} didn't end within {seconds:g} s") from None
        except OSError as error:
            raise CannotDo(f"{path} can't be run: {error.strerror}") from None
        if ended.code != 0:
            said = (_error(ended.out) or ended.err.strip() or ended.out.strip())[-_SHOWN:]
            raise CannotDo(f"{name} {operation} ended with {ended.code}: {said}")
        return ended.out


def _about(volume: HostVolume) -> dict[str, str]:
    return {
        "DHV_CREATED_PATH": volume.host_path,
        "DHV_NAMESPACE": volume.namespace,
        "DHV_VOLUME_NAME": volume.name,
        "DHV_VOLUME_ID": volume.id,
        "DHV_NODE_POOL": volume.node_pool,
        "DHV_CAPACITY_MIN_BYTES": str(volume.capacity_min_bytes),
        "DHV_CAPACITY_MAX_BYTES": str(volume.capacity_max_bytes),
        "DHV_PARAMETERS": msgspec.json.encode(volume.parameters).decode(),
    }


def _error(said: str) -> str:
    try:
        return _decoded(said, _Failure).error
    except CannotDo:
        return ""


def _decoded(said: str, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(said, type=kind)
    except (msgspec.DecodeError, UnicodeEncodeError) as error:
        raise CannotDo(f"its answer can't be read: {error}") from None
