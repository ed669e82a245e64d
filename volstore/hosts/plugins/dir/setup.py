"""The directory plugin's part of `volstore setup node`.

`--plugin dir` runs the plugin on a folder of this host. `--nfs` and `--shared-dir` run it on a folder that all nodes
have.
"""

import re
import stat
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from volstore.common import paths
from volstore.formats.toml import toml
from volstore.hosts.plugins.dir import NAME, files, identity, local_folder, nfs, shared_folder
from volstore.hosts.plugins.dir.plugin import FOLDER_KEY
from volstore.hosts.plugins.dir.report import check_root_may_write
from volstore.hosts.plugins.dir.verb import read_settings
from volstore.linux.mounts import mountinfo
from volstore.setup.machine import Machine, Step, write
from volstore.setup.services import MARK, Service
from volstore.setup.storage import Storage, unique_name
from volstore.terminal.output import Failed, complain, echo

_WITH_ID = re.compile(r"([^/:=]*)=(.*)", re.DOTALL)
_ID = re.compile(r"[a-z0-9][a-z0-9-]{0,31}")
_EXPORTS = Path("/run/volstore-exports")
"""Not below /run/volstore or /var/lib/volstore: whoever removes those to start over must not remove the volumes."""


def from_options(
    machine: Machine, exports: Sequence[str], directories: Sequence[str], *, named: bool = False
) -> list[Storage]:
    """Raises click.UsageError."""
    storages: list[Storage] = [LocalStorage(machine)] if named else []
    shared: list[tuple[str, Path, str]] = []
    for given in exports:
        plugin_id, export = _split("--nfs", given, "nfs")
        try:
            export = nfs.parse_export(export)
        except ValueError as error:
            raise click.UsageError(f"--nfs: {error}") from None
        exports_folder = _EXPORTS if machine.directory is None else machine.directory / "exports"
        shared.append((plugin_id, exports_folder / plugin_id, export))
    for given in directories:
        plugin_id, directory = _split("--shared-dir", given, "shared")
        if not directory.startswith("/") or not directory.isprintable():
            raise click.UsageError(f"--shared-dir: {directory!r} is no absolute path")
        shared.append((plugin_id, Path(directory).resolve(), ""))
    return [*storages, *(SharedStorage(machine, *each) for each in shared)]


def adjust_host(machine: Machine) -> None:
    """This plugin needs no settings of other programs."""


def left_behind(machine: Machine) -> list[Path]:
    """Other drivers may keep their sockets in the same directory, so only the IDs that setup has given are searched. On
    a real machine, systemd removes the socket of a shared folder's plugin."""
    shared = machine.etc.glob("shared-*.toml") if machine.directory is not None else ()
    ids = ["dir", *(file.stem.removeprefix("shared-") for file in shared)]
    sockets = [path for plugin_id in ids for path in machine.run.glob(f"plugins/{plugin_id}/csi.sock*")]
    return sockets if machine.directory is not None else [*sockets, local_folder.STATE]


def stopping_steps(machine: Machine) -> list[Step]:
    return []


def holds_volumes(directory: Path) -> bool:
    return any(files.found_at(directory / sign) for sign in (shared_folder.MARKER, identity.FILE))


def _split(option: str, given: str, default_id: str) -> tuple[str, str]:
    found = _WITH_ID.fullmatch(given)
    plugin_id, rest = (found[1], found[2]) if found else (default_id, given)
    if not _ID.fullmatch(plugin_id):
        raise click.UsageError(f"{option}: {plugin_id!r} is no ID of up to 32 small letters, digits and dashes")
    return plugin_id, rest


class LocalStorage:
    """A `Storage` in a folder of this host. It gets no class, because a container's new volume would then be bound to
    one host without anybody having asked for that."""

    plugin_id = "dir"
    provider = NAME
    gets_class = False
    has_only_grown = False

    def __init__(self, machine: Machine) -> None:
        self._machine, self._directory = machine, machine.lib / "volumes"
        self.socket = str(machine.run / "plugins/dir/csi.sock")
        self.service = Service("volstore-dir", ("plugin", "dir", str(self._directory), "--socket", self.socket))

    def files(self) -> Sequence[Path]:
        return []

    def check(self) -> None:
        try:
            local_folder.check_disk_is_mounted(self._directory, None if self._machine.directory else local_folder.STATE)
        except OSError as error:
            raise Failed(f"Error: {error.filename}: {error.strerror}") from None

    def prepare(self, topologies: Mapping[str, Mapping[str, str]]) -> bool:
        identity.give(self._directory, unique_name(self._machine))
        return False


class SharedStorage:
    """A `Storage`. With an `export`, the plugin mounts that at `directory`; without one, the user mounts the folder."""

    provider = NAME
    gets_class = True
    has_only_grown = False

    def __init__(self, machine: Machine, plugin_id: str, directory: Path, export: str) -> None:
        self.plugin_id, self._directory, self._export = plugin_id, directory, export
        self._label = export or str(directory)
        self._is_rehearsal = machine.directory is not None
        self._settings = machine.etc / f"shared-{plugin_id}.toml"
        self.socket = str(machine.run / "plugins" / plugin_id / "csi.sock")
        self.service = Service(f"volstore-shared@{plugin_id}", ("plugin", "dir", "--config", str(self._settings)))

    def files(self) -> Sequence[Path]:
        return [self._settings]

    def check(self) -> None:
        with self._opened() as folder:
            folder_id = shared_folder.read_id(folder)
            present = read_settings(self._settings) if files.found_at(self._settings) else {}
            if present.get("folder_id", folder_id) != folder_id:
                raise self._other_folder(f"this node's plugin {self.plugin_id}", str(present["folder_id"]))
            if not self._export and not folder_id:
                self._check_new_directory()
            self._check_root_may_write(folder)
            if self._export:
                warn_if_open(self._export, folder)
            holder = mountinfo.read().holding(str(folder))
            if holder is not None and holder.fs_type in mountinfo.NFS_TYPES:
                show_nfs_version(self._label, nfs.mount_options(holder.point))

    def _check_new_directory(self) -> None:
        holder, root = (mountinfo.read().holding(path) for path in (str(self._directory), "/"))
        if holder is not None and root is not None and holder.point == root.point and not self._is_rehearsal:
            raise Failed(
                f"Error: {self._label} lies on this machine's root file system, which other nodes don't have: mount "
                "the shared file system first"
            )
        names = {path.name for path in self._directory.iterdir()} - {"lost+found"}
        has_volumes = any(name.startswith(".note-") for name in names)
        if not has_volumes and (others := sorted(name for name in names if not name.startswith("."))):
            raise Failed(
                f"Error: {self._label} holds {others[0]!r}, and the plugin would close the folder to all users but "
                "root: give an empty directory"
            )

    def _check_root_may_write(self, folder: Path) -> None:
        """The plugin gives volumes and their copies their owners, which only root may do."""
        advice = ": export it with rw,no_root_squash" if self._export else ""
        try:
            check_root_may_write(folder, gives_away=bool(self._export))
        except OSError as error:
            problem = f"root can't make files for other users in {self._label} ({error.strerror})"
            raise Failed(f"Error: {problem}{advice}") from None

    def prepare(self, topologies: Mapping[str, Mapping[str, str]]) -> bool:
        with self._opened() as folder:
            known = {segments.get(FOLDER_KEY, "") for segments in topologies.values()} - {""}
            if known and shared_folder.read_id(folder) not in known:
                raise self._other_folder(f"the plugin {self.plugin_id} of the other nodes", min(known))
            folder_id = shared_folder.give_id(folder)
        settings = {
            "directory": self._directory,
            "socket": self.socket,
            "shared": True,
            "folder_id": folder_id,
            **({"nfs": self._export} if self._export else {}),
        }
        text = toml(f"The plugin {self.plugin_id}; see `volstore plugin dir --help`.", settings) + MARK.encode()
        old = self._settings.read_bytes() if files.found_at(self._settings) else None
        if old is not None and MARK.encode() not in old:
            echo(f"Kept {self._settings}, which was edited")
            return False
        if old != text:
            write(self._settings, text)
        return old not in (None, text)

    def _other_folder(self, whose: str, folder_id: str) -> Failed:
        return Failed(
            f"Error: {self._label} is not the folder of {whose}, which has {folder_id} in {shared_folder.MARKER}/id. "
            f"Check the path, and that the storage is mounted there. For a second folder, give another ID, as in "
            f"other={self._label}"
        )

    @contextmanager
    def _opened(self) -> Iterator[Path]:
        """The folder. An export is mounted for the time of the block, in a directory that only root can enter."""
        try:
            if self._export:
                with _mounted(self._export) as folder:
                    yield folder
                return
            exists = paths.is_dir(self._directory)  # first, as this sets off an automount
            if point := shared_folder.unmounted_above(self._directory):
                raise Failed(f"Error: nothing is mounted at {point}, which /etc/fstab lists: mount it first")
            if not exists:
                raise Failed(f"Error: there is no directory {self._label}: mount the file system, and make it there")
            yield self._directory
        except OSError as error:
            raise Failed(f"Error: {self._label} can't be used: {error.strerror}") from None


def warn_if_open(export: str, folder: Path) -> None:
    """The plugin leaves an export's mode alone, because the directory belongs to the NFS server's owner."""
    if folder.stat().st_mode & stat.S_IXOTH:
        complain(
            f"Warning: all users of the NFS server can enter {export}, and so reach the volumes' files: run "
            "`chmod 700` on that directory there"
        )


def show_nfs_version(label: str, options: Mapping[str, str]) -> None:
    """mount.nfs falls back to version 3 without a word, and the version decides whether a failover can succeed."""
    version = options.get("vers", "")
    uses = f"{label} uses NFS {version}"
    if version.startswith("4"):
        echo(
            f"{uses}. If a host dies, its file locks stay until the server's lease ends, which takes 90 s on Linux. A "
            "service that locks files, as SQLite and MariaDB do, can start on another host only after that"
        )
    elif "nolock" in options or options.get("local_lock") == "all":
        echo(f"{uses}, and each host keeps its file locks to itself. So no two hosts may use one volume at a time")
    else:
        complain(
            f"Warning: {uses}. If a host dies, the server keeps its file locks until that host has booted again. A "
            "service that locks files, as SQLite and MariaDB do, can't start on another host meanwhile. Switch on NFS "
            "4 at the server if you can"
        )


def _mount_or_advise(export: str, point: Path) -> None:
    """An NFS server answers "access denied" for a mistyped path too, so its own words would mislead."""
    nfs.program()
    try:
        nfs.mount(export, point)
    except OSError as error:
        raise Failed(
            f"Error: {export} can't be used: {error.strerror}. Check that the NFS server runs, and that "
            "`exportfs -v` there lists this path for this host"
        ) from None


@contextmanager
def _mounted(export: str) -> Iterator[Path]:
    """Only `rmdir` may clean up here: a recursive removal would delete the volumes if the unmount has failed."""
    closed = Path(tempfile.mkdtemp(prefix="volstore-setup-", dir="/run"))
    point = closed / "export"
    point.mkdir()
    try:
        _mount_or_advise(export, point)
        yield point
    finally:
        if mountinfo.read().at(str(point)):
            nfs.unmount(point)
        point.rmdir()
        closed.rmdir()
