"""The steps of `volstore setup remove`, which undoes what `volstore setup` did on a machine.

Setup keeps no list of its files. They are known by their fixed names, or by the line `services.MARK`, so this also
works on a machine that an earlier version has set up. Whatever else lies beside them stays, and above all the data of
volumes. The files that show setup's work go last, so that a command that was killed can be repeated.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from volstore.cli.common import contexts
from volstore.cli.common.output import Failed, complain, echo
from volstore.cli.setup.handover import BACKUP_KEYS, DATA_KEYS, REVOKED
from volstore.cli.setup.joining import context_file, is_of_setup
from volstore.cli.setup.leaving import CannotLeave, Step, node_leaving, server_config, server_leaving
from volstore.cli.setup.machine import Machine
from volstore.cli.setup.services import is_marked, services_of
from volstore.common.settings import ConfigError
from volstore.common.text_files import read_text
from volstore.linux import mountinfo, syscalls
from volstore.node import settings as node_settings
from volstore.node.host import state_dir


class Removal:
    """Its methods raise Failed and OSError. `force`: go on although the cluster can't be told."""

    def __init__(self, machine: Machine, *, force: bool) -> None:
        self._machine, self._force = machine, force
        self._services = services_of(machine)
        self._server_settings, self._admin_token = machine.etc / "volstore.toml", machine.etc / "admin-token"
        self._node_settings, self._state = machine.etc / "node.toml", machine.lib / "node"
        self._services.check_rights()
        try:
            self._server = server_config(self._server_settings) if self._server_settings.exists() else None
            self._node = node_settings.load({}, {}, str(self._node_settings)) if self._node_settings.exists() else None
        except ConfigError as error:
            raise Failed(f"Error: {error}") from None
        for settings, is_foreign in (
            (self._server_settings, self._server is not None and not self._admin_token.exists()),
            (self._node_settings, self._node is not None and self._node.token_file != self._state / "token"),
        ):
            if is_foreign:
                raise Failed(f"Error: {settings} is not from `volstore setup`, so this machine is left as it is")
        self._base = os.path.realpath(self._node.base_dir if self._node else machine.lib / "csi")

    def steps(self) -> list[Step]:
        """All that is to do, in order. It changes nothing, and refuses if the machine can't be removed now."""
        self._refuse_while_mounted()
        leaving, others_stay = self._leaving()
        files = self._files(others_stay=others_stay)
        if not files:
            return []
        return [
            *leaving,
            *(Step(f"stop {name}", partial(self._services.remove, name)) for name in self._services.installed()),
            *self._contexts(),
            *(Step(f"delete {path}", partial(self._delete, path)) for path in files),
        ]

    def tidy(self) -> None:
        """After the steps: remove the directories that are empty, and name what stays."""
        machine = self._machine
        if _is_bound_onto_itself(self._base):  # The node agent does that, so that its mounts reach containers.
            syscalls.unmount(self._base)
        for directory in (Path(self._base), machine.run / "plugins", machine.run / "dev", machine.run / "turns"):
            _prune(directory)
        if self._node is not None:
            _prune(self._node.device_dir)
        places = self._services.own_directories()
        for directory in (*_inside(machine.lib), *places):
            with suppress(OSError):  # Only an empty directory goes.
                directory.rmdir()
        kept = sorted({path for directory in places for path in _inside(directory)})
        self._services.uninstall(kept)
        for path in kept:
            echo(f"Kept {path}")
        if self._server is not None and self._server.data_dir != machine.lib / "data":
            complain(f"Warning: {self._server.data_dir} stays, as setup didn't make it. It has the registry's secrets")
        if machine.directory is None and _fstab_has_volumes():
            complain("Warning: /etc/fstab has lines of the type volstore: remove them before the next boot")

    def _refuse_while_mounted(self) -> None:
        if points := mountinfo.read().below(self._base):
            raise Failed(
                f"Error: volumes are mounted on this machine, for example at {points[0]}: `volstore mounts` lists "
                "them. Stop what uses them, unmount them, and repeat this command"
            )

    def _leaving(self) -> tuple[list[Step], bool]:
        """The steps at the cluster, and whether other servers are known to stay."""
        node_step = server_step = None
        others_stay, node_id = False, ""
        if self._node is not None and (self._node.state_dir / "token").exists() and self._machine.ca.exists():
            node_id = read_text(self._node.state_dir / state_dir.NODE_ID).strip()
            with self._unless_forced():
                node_step = node_leaving(self._machine, self._node)
            if node_step is not None:
                node_step = Step(node_step.words, self._unless_forced()(node_step.do))
        if self._server is not None and self._machine.ca.exists():
            with self._unless_forced():
                server_step, others_stay = server_leaving(self._machine, self._server, node_id)
        return [step for step in (node_step, server_step) if step is not None], others_stay

    @contextmanager
    def _unless_forced(self) -> Iterator[None]:
        try:
            yield
        except CannotLeave as refusal:
            if not self._force:
                raise
            complain(f"Warning: {refusal.why}")

    def _contexts(self) -> Iterator[Step]:
        file = context_file(self._machine)
        for name, context in contexts.load().named.items():
            if is_of_setup(self._machine, name, context):
                yield Step(f"remove the context {name} from {file}", partial(_remove_context, name))

    def _files(self, *, others_stay: bool) -> list[Path]:
        etc, lib = self._machine.etc, self._machine.lib
        is_server = self._admin_token.exists()
        is_node = self._node is not None or (self._state / "token").exists()
        files = [*self._services.files(), *filter(is_marked, _inside(etc))]
        if is_server or is_node:
            files.insert(0, self._machine.ca)
        if is_server:
            files += [lib / "data", lib / "tls", etc / "join.env", etc / REVOKED]
            files += [file for file in (etc / DATA_KEYS, etc / BACKUP_KEYS) if not self._opens_more(file, others_stay)]
            files += [self._server_settings, self._admin_token]
        if is_node:
            files += [*self._sockets(), Path(self._base, "lock"), self._state, self._node_settings]
        return [path for path in dict.fromkeys(files) if os.path.lexists(path)]

    def _opens_more(self, key_file: Path, others_stay: bool) -> bool:
        """Whether this may be the last key of something that stays: backups, or data in a directory of the user's."""
        server = self._server
        if key_file.name == BACKUP_KEYS or (server is not None and server.backup_key_file == key_file):
            return not others_stay
        return server is not None and server.data_dir != self._machine.lib / "data"

    def _sockets(self) -> list[Path]:
        run = self._machine.run
        return [*run.glob("node.sock*"), *run.glob("turns/*"), *self._services.plugin_sockets()]

    def _delete(self, path: Path) -> None:
        self._refuse_while_mounted()  # With --force, the node agent may have mounted a volume until it was stopped.
        if path.is_symlink() or not path.is_dir():
            path.unlink(missing_ok=True)
            return
        if points := mountinfo.read().below(os.path.realpath(path)):
            raise Failed(f"Error: {points[0]} is mounted inside {path}: unmount it, and repeat this command")
        for entry in path.iterdir():
            self._delete_tree(entry)
        if not path.is_mount():
            path.rmdir()

    @staticmethod
    def _delete_tree(path: Path) -> None:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


def _inside(directory: Path) -> list[Path]:
    return sorted(directory.iterdir()) if directory.is_dir() else []


def _is_bound_onto_itself(path: str) -> bool:
    table = mountinfo.read()
    mounts, beneath = table.at(path), table.under(path)
    return bool(mounts) and beneath is not None and mounts[-1].origin == (beneath[0].device, beneath[1])


def _prune(directory: Path) -> None:
    """Remove a tree of directories as far as it has no file and no mount."""
    if directory.is_dir() and not directory.is_symlink() and not mountinfo.read().at(str(directory)):
        for entry in _inside(directory):
            _prune(entry)
        with suppress(OSError):
            directory.rmdir()


def _remove_context(name: str) -> None:
    known = contexts.load()
    known.named.pop(name, None)
    known.current = known.current if known.current in known.named else ""
    if known.named:
        contexts.save(known)
        return
    file = contexts.path()
    file.unlink(missing_ok=True)
    with suppress(OSError):  # It has other files.
        file.parent.rmdir()


def _fstab_has_volumes() -> bool:
    fstab = Path("/etc/fstab")
    lines = fstab.read_text(errors="replace").splitlines() if fstab.exists() else []
    return any(line.split()[2:3] == ["volstore"] for line in lines if not line.lstrip().startswith("#"))
