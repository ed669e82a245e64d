"""Holds on disk: one small file for each, written atomically. They outlast the node agent, but not the boot."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import NamedTuple

import msgspec
import structlog

from volstore.common.private_files import UNFINISHED, replace_private
from volstore.node.host.hold_users import Process
from volstore.node.reconcile.record_store import RecordStoreError

VERSION = 1
CONTAINER, FSTAB, RUN = "container", "fstab", "run"
KINDS = (CONTAINER, FSTAB, RUN)

log = structlog.get_logger()


class HoldKey(NamedTuple):
    """`id`: the user's name for the hold, such as an engine's ID of a mount."""

    kind: str
    id: str
    namespace: str
    volume: str


class Hold(msgspec.Struct, frozen=True, kw_only=True):
    """One use of a volume on this host, through the claim of `allocation_id`.

    `target`: the driver's mount. `directory`: what its users get: the target, or a directory in it. `origin`: that of a
    bind of the directory. `path`: where it is bound, if anywhere: by mount(8) for FSTAB, by the node agent for RUN.
    `made`: the node agent made that mount point. `owner`: the process that asked; `cgroup`: where its command runs.
    `count`: an engine's mounts without an unmount. `addresses`: the IP addresses that its owner adds to this host.
    """

    key: HoldKey
    boot_id: str
    allocation_id: str
    target: str
    directory: str
    origin: tuple[str, str]
    read_only: bool = False
    path: str = ""
    made: bool = False
    owner: Process | None = None
    cgroup: str = ""
    count: int = 1
    addresses: tuple[str, ...] = ()

    def __str__(self) -> str:
        if self.key.kind == CONTAINER:
            return f"a container (mount {self.key.id[:12]})"
        name = "volstore run" if self.key.kind == RUN else "the mount"
        return f"{name} at {self.path}" if self.path else name


class _Versioned(msgspec.Struct):
    version: int = VERSION


class HoldStore:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def load(self) -> list[Hold]:
        """Raises OSError; RecordStoreError if a newer build wrote one. A damaged one is dropped: its claim is released,
        but the volume stays for as long as somebody uses it."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        found = []
        for file in sorted(self._directory.iterdir()):
            if file.suffix == UNFINISHED:
                file.unlink()
                continue
            content = file.read_bytes()
            try:
                if (version := msgspec.json.decode(content, type=_Versioned).version) > VERSION:
                    raise RecordStoreError(
                        f"{file} is a hold of version {version}, and this volstore reads up to version {VERSION}: a "
                        "newer node agent wrote it; run that one"
                    )
                found.append(msgspec.json.decode(content, type=Hold))
            except msgspec.DecodeError:
                log.error("hold_damaged", file=str(file))
                file.unlink()
        return found

    def write(self, hold: Hold) -> None:
        """Raises OSError."""
        content = msgspec.json.encode({"version": VERSION, **msgspec.structs.asdict(hold)})
        replace_private(self._file(hold.key), content)

    def remove(self, key: HoldKey) -> None:
        """Raises OSError."""
        self._file(key).unlink(missing_ok=True)

    def _file(self, key: HoldKey) -> Path:
        return self._directory / f"{hashlib.sha256(repr(tuple(key)).encode()).hexdigest()[:32]}.json"
