"""Starts what `volstore setup` has configured: as units of systemd, or as plain processes for `--dir`."""

from __future__ import annotations

import glob
import os
import pwd
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from volstore import shipped
from volstore.cli.common.output import Failed, complain, echo
from volstore.cli.setup.machine import Machine
from volstore.common.private_files import replace_private
from volstore.linux.proc_stat import life_of, parse_life

USER = "volstore"
WAIT_SECONDS = 180.0
_LONGEST_PAUSE = 10.0
_STOP_SECONDS = 30.0
_QUIET_SECONDS = 5.0
"""A wait is explained after so long, and at most so often."""
_ENGINE_SOCKET = Path("/run/docker/plugins/volstore.sock")
_UNITS, _PACKAGED = Path("/etc/systemd/system"), Path("/lib/systemd/system/volstore.service")
_RELEASING = ("volstore-containers.service", "volstore-holds.service")
"""The units that release volumes when they stop."""
MARK = "# `volstore setup` replaces this file as long as it has this line.\n"
"""The last line of each unit, drop-in and helper that setup writes. `volstore setup remove` finds them by it."""
_HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""The directories that the sandbox of a server's unit hides."""
_SANDBOXED = ("volstore.service", "volstore-backup.service")


@dataclass(frozen=True, slots=True)
class Service:
    """`name` is that of its unit, `arguments` those of `volstore`. `variables` is a file of NAME=VALUE, which the unit
    names, too."""

    name: str
    arguments: tuple[str, ...]
    variables: Path | None = None


class Services(Protocol):
    """All methods raise Failed and OSError."""

    def check(self, service: Service) -> None:
        """Refuse a machine on which this can't work, before anything is written."""

    def plan(self, services: Sequence[Service]) -> None: ...

    def install(self) -> None: ...

    def hand_over(self, paths: Sequence[Path]) -> None:
        """Give those that exist to the user of the server."""

    def start(self, service: Service, *, again: bool = False) -> None:
        """Unless it runs; with `again` it is stopped first."""

    def has_ended(self, service: Service) -> bool: ...

    def log(self, service: Service) -> str:
        """Where its log is."""

    def let_server_write(self, directory: Path) -> None:
        """Open a directory outside of its own ones to the server."""

    # For `volstore setup remove`.

    def check_rights(self) -> None: ...

    def installed(self) -> list[str]:
        """The names of the services that run or are enabled, in the order in which to stop them."""

    def remove(self, name: str) -> None:
        """Stop the service for good."""

    def files(self) -> list[Path]:
        """The files that `install` and `start` have made."""

    def plugin_sockets(self) -> list[Path]:
        """The sockets that volstore's own plugins may leave behind."""

    def own_directories(self) -> list[Path]:
        """The directories in which volstore keeps its files."""

    def uninstall(self, kept: Sequence[Path]) -> None:
        """Undo the rest of `install`, once the files are deleted. `kept` is what stays in `own_directories`."""


def services_of(machine: Machine) -> Services:
    return Systemd(machine) if machine.directory is None else Processes(machine.directory)


def wait_for(services: Services, service: Service, why_not: Callable[[], str]) -> None:
    """Wait until `why_not` has no reason, and tell the user that reason meanwhile. Raises Failed."""
    end = time.monotonic() + WAIT_SECONDS
    said, quiet_until = "", time.monotonic() + _QUIET_SECONDS
    while why := why_not():
        if why != said and time.monotonic() > quiet_until:
            complain(f"Waiting for {service.name}: {why}")
            said, quiet_until = why, time.monotonic() + _QUIET_SECONDS
        asked = time.monotonic()
        if services.has_ended(service):
            raise Failed(f"Error: {service.name} has ended; see {services.log(service)}, and repeat this command")
        if time.monotonic() > end:
            raise Failed(
                f"Error: {service.name} runs, but isn't ready after {WAIT_SECONDS:g} s: {why}; see "
                f"{services.log(service)}, and repeat this command"
            )
        # On a slow machine, asking systemd all the time would take the processor from the service that is starting.
        time.sleep(min(_LONGEST_PAUSE, max(0.25, 10 * (time.monotonic() - asked))))


def is_marked(path: Path) -> bool:
    """Whether `volstore setup` has written this file, and nobody has made it their own by removing the mark."""
    return (
        path.is_file()
        and not path.is_symlink()
        and path.stat().st_size < 1 << 20
        and MARK.encode() in path.read_bytes()
    )


class Systemd:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def check_rights(self) -> None:
        if os.geteuid() != 0:
            raise Failed("Error: this writes /etc/volstore and starts units: run it as root, or try it with --dir DIR")
        if not Path("/run/systemd/system").is_dir():
            raise Failed("Error: systemd doesn't run on this machine: with --dir DIR, this starts plain processes")

    def check(self, service: Service) -> None:
        self.check_rights()
        if not _PACKAGED.exists() and not (_home() / "bin/volstore").exists():
            raise Failed(f"Error: units need {_home()}/bin/volstore: install volstore into a virtual environment")
        if f"{service.name}.service" in _SANDBOXED:
            _check_readable()

    def plan(self, services: Sequence[Service]) -> None:
        if not _has_user():
            echo(f"Would create the user {USER}")
        for file in _outdated():
            echo(f"Would write {file.path}")
        for service in services:
            echo(f"Would enable and start {service.name}.service")

    def install(self) -> None:
        if not _has_user():
            place = ("--home-dir", "/var/lib/volstore", "--no-create-home", "--shell", "/usr/sbin/nologin")
            _run("useradd", "--system", "--user-group", *place, USER)
            echo(f"Created the user {USER}")
        for file in _outdated():
            file.path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            replace_private(file.path, file.text.encode())
            file.path.chmod(file.mode)
            echo(f"Wrote {file.path}")
        _run("systemctl", "daemon-reload")

    def hand_over(self, paths: Sequence[Path]) -> None:
        user = pwd.getpwnam(USER)
        for path in filter(os.path.lexists, paths):
            os.lchown(path, user.pw_uid, user.pw_gid)

    def start(self, service: Service, *, again: bool = False) -> None:
        _run("systemctl", "enable", service.name)
        if self.has_ended(service):
            _run("systemctl", "reset-failed", service.name)
        if again:
            _run("systemctl", "stop", service.name)
        _run("systemctl", "start", "--no-block", service.name)
        echo(f"Enabled and started {service.name}.service")

    def has_ended(self, service: Service) -> bool:
        """Also while it waits to be started again after a failure."""
        return _run("systemctl", "show", "--value", "--property=SubState", service.name) in ("failed", "auto-restart")

    def log(self, service: Service) -> str:
        return f"`journalctl -u {service.name}`"

    def let_server_write(self, directory: Path) -> None:
        user = pwd.getpwnam(USER)
        trial = subprocess.run(["test", "-w", str(directory)], user=user.pw_uid, group=user.pw_gid, extra_groups=[])
        if trial.returncode:
            raise Failed(f"Error: the user {USER} must be able to write in {directory}: allow that, and repeat this")
        drop_in = _UNITS / "volstore.service.d/backups.conf"
        # With the dash, the server also starts while the folder is away.
        text = f'[Service]\nReadWritePaths="-{str(directory).replace("%", "%%")}"\n{MARK}'
        drop_in.parent.mkdir(mode=0o755, exist_ok=True)
        replace_private(drop_in, text.encode())
        drop_in.chmod(0o644)
        echo(f"Wrote {drop_in}")
        _run("systemctl", "daemon-reload")

    def installed(self) -> list[str]:
        """Those of the node agent come first, as it calls the plugins and the server. Mounts come last."""
        running = _run("systemctl", "list-units", "--plain", "--no-legend", "volstore*").splitlines()
        names = {line.split()[0] for line in running} | {link.name for link in _UNITS.glob("*.wants/volstore*")}
        names |= {file.name for file in _UNITS.glob("*.*mount") if is_marked(file)}
        first = [*_RELEASING, "volstore-engines.socket", "volstore-node.service"]
        return [name for name in first if name in names] + sorted(
            names - set(first), key=lambda name: (name.endswith("mount"), name)
        )

    def remove(self, name: str) -> None:
        if name in _RELEASING:
            _stop_holds(name)
        else:
            _run("systemctl", "stop", name)
        if any(_UNITS.glob(f"*.wants/{glob.escape(name)}")):
            _run("systemctl", "disable", name)

    def files(self) -> list[Path]:
        candidates = {*_UNITS.glob("*"), *_UNITS.glob("*.d/*"), *(file.path for file in shipped.files(str(_UNITS)))}
        return sorted(filter(is_marked, candidates))

    def plugin_sockets(self) -> list[Path]:
        return [_ENGINE_SOCKET, *_sockets_of_own_plugins(self._machine.run)]

    def own_directories(self) -> list[Path]:
        machine, others = self._machine, (Path("/var/lib/volstore-backups"), Path("/run/volstore-exports"))
        return [machine.lib, machine.log, machine.run, machine.etc, *others]

    def uninstall(self, kept: Sequence[Path]) -> None:
        podman = Path("/etc/containers/containers.conf.d")
        for directory in (*_UNITS.glob("volstore*.d"), podman, podman.parent):
            with suppress(OSError):  # Only an empty directory goes.
                directory.rmdir()
        _run("systemctl", "daemon-reload")
        _run("systemctl", "reset-failed", "volstore*")
        if not _has_user():
            return
        if _PACKAGED.exists():  # The package has made the user and this directory.
            self._machine.etc.mkdir(mode=0o750, exist_ok=True)
            self.hand_over([self._machine.etc])
        elif any(path.lstat().st_uid == pwd.getpwnam(USER).pw_uid for file in kept for path in (file, file.parent)):
            echo(f"Kept the user {USER}, who owns some of the files that stay")
        else:
            _run("userdel", USER)
            echo(f"Deleted the user {USER}")


def _stop_holds(name: str) -> None:
    """This unit refuses to be stopped by hand, as it then releases all volumes. Here the node has none."""
    drop_in = Path(f"/run/systemd/system/{name}.d/removal.conf")
    drop_in.parent.mkdir(exist_ok=True)
    drop_in.write_text("[Unit]\nRefuseManualStop=no\n[Service]\nExecStop=\nExecStop=/bin/true\n")
    try:
        _run("systemctl", "daemon-reload")
        _run("systemctl", "stop", name)
    finally:
        drop_in.unlink()
        with suppress(OSError):  # It has other files.
            drop_in.parent.rmdir()
        _run("systemctl", "daemon-reload")


def _sockets_of_own_plugins(run: Path) -> list[Path]:
    """By the IDs that setup gives them, as others may have sockets beside them. systemd removes a shared folder's."""
    return [path for name in ("dir", "lvm-*") for path in run.glob(f"plugins/{name}/csi.sock*")]


def _has_user() -> bool:
    try:
        pwd.getpwnam(USER)
    except KeyError:
        return False
    return True


def _home() -> Path:
    return Path(sysconfig.get_path("scripts")).parent


def _outdated() -> list[shipped.File]:
    """The files that the Debian package would bring, if they are missing or are older ones of ours."""
    if _PACKAGED.exists():
        return []
    wanted = [*shipped.files(str(_UNITS), str(_home())), *_ways_into_sandboxes()]
    marked = [shipped.File(file.path, file.text + MARK, file.mode) for file in wanted]
    return [file for file in marked if not file.path.exists() or _is_older(file)]


def _is_older(file: shipped.File) -> bool:
    text = file.path.read_text(errors="replace")
    return MARK in text and (text != file.text or file.path.stat().st_mode & 0o777 != file.mode)


def _places_of_program() -> list[Path]:
    return sorted({Path(place) for place in (sys.prefix, sys.base_prefix, Path(shipped.__file__).parents[2])})


def _check_readable() -> None:
    """After an install with the umask 027, a server's unit couldn't start the program."""
    group = pwd.getpwnam(USER).pw_gid if _has_user() else None
    for place in _places_of_program():
        found = place.stat()
        needed = 0o050 if found.st_gid == group else 0o005
        if found.st_mode & needed != needed:
            raise Failed(
                f"Error: a server runs as the user {USER}, who can't read {place}: run "
                f"`chmod -R a+rX {shlex.quote(str(place))}`, and repeat this command"
            )


def _ways_into_sandboxes() -> list[shipped.File]:
    """Let a server see the program, if that is in a home directory, as after `pipx install` or `make run`."""
    hidden = [place for place in _places_of_program() if any(place.is_relative_to(folder) for folder in _HIDDEN)]
    binds = "".join(f'BindReadOnlyPaths="{str(place).replace("%", "%%")}"\n' for place in hidden)
    text = f"[Service]\nProtectHome=tmpfs\n{binds}"
    return [shipped.File(_UNITS / f"{unit}.d/program.conf", text, 0o644) for unit in _SANDBOXED if hidden]


def _run(*command: str) -> str:
    program = shutil.which(command[0], path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin") or command[0]
    done = subprocess.run([program, *command[1:]], stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"Error: `{' '.join(command)}` failed: {done.stderr}")
    return done.stdout.strip()


class Processes:
    """A service has NAME.log and NAME.pid in the directory, and in NAME.stat a copy of its process's /proc/PID/stat."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def check(self, service: Service) -> None:
        """Every machine can run processes."""

    def plan(self, services: Sequence[Service]) -> None:
        for service in services:
            echo(f"Would start `volstore {' '.join(service.arguments)}`")

    def install(self) -> None:
        """They need nothing but the program."""

    def hand_over(self, paths: Sequence[Path]) -> None:
        """They run as the user of this command."""

    def start(self, service: Service, *, again: bool = False) -> None:
        if again:
            self.stop(service.name)
        if (pid := self.running(service.name)) is None:
            pid = self._spawn(service)
        echo(f"{service.name} runs as process {pid}")

    def _spawn(self, service: Service) -> int:
        variables = dict(os.environ)
        if service.variables is not None and service.variables.exists():
            variables |= dict(line.split("=", 1) for line in service.variables.read_text().splitlines())
        # The process notes its own ID: this command may be killed at any moment.
        note = 'cat /proc/$$/stat > "$0.stat" && echo $$ > "$0.pid" && exec "$@"'
        noting = ["/bin/sh", "-c", note, str(self._directory / service.name)]
        output = (os.POSIX_SPAWN_OPEN, 1, self.log(service), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        pid = os.posix_spawn(
            noting[0],
            [*noting, sys.executable, "-P", "-m", "volstore", *service.arguments],
            variables,
            file_actions=[(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0), output, (os.POSIX_SPAWN_DUP2, 1, 2)],
            setsid=True,
        )
        while self.running(service.name) != pid and not os.waitpid(pid, os.WNOHANG)[0]:
            time.sleep(0.01)
        return pid

    def running(self, name: str) -> int | None:
        """The ID of the service's process. One with that ID and another time of start is another."""
        with suppress(OSError, ValueError):  # it has no ID, or there is no such process
            pid = int((self._directory / f"{name}.pid").read_text())
            if life_of(pid) == parse_life((self._directory / f"{name}.stat").read_bytes()):
                return pid
        return None

    def stop(self, name: str) -> None:
        for number in (signal.SIGTERM, signal.SIGKILL):
            if (pid := self.running(name)) is None:
                return
            if number == signal.SIGKILL:
                complain(f"Warning: {name} did not stop within {_STOP_SECONDS:g} s, and is killed")
            with suppress(ProcessLookupError):
                os.kill(pid, number)
            end = time.monotonic() + _STOP_SECONDS
            while self.running(name) is not None and time.monotonic() < end:
                time.sleep(0.05)

    def has_ended(self, service: Service) -> bool:
        return self.running(service.name) is None

    def log(self, service: Service) -> str:
        return str(self._directory / f"{service.name}.log")

    def let_server_write(self, directory: Path) -> None:
        """A process has no sandbox."""

    def check_rights(self) -> None:
        """Whoever may write the directory may do this."""

    def installed(self) -> list[str]:
        names = (file.stem for file in self._directory.glob("volstore*.pid"))
        return sorted(filter(self.running, names), key=lambda name: (name != "volstore-node", name == "volstore", name))

    def remove(self, name: str) -> None:
        self.stop(name)

    def files(self) -> list[Path]:
        names = [file.stem for file in self._directory.glob("volstore*.pid")]
        return [self._directory / f"{name}.{suffix}" for name in sorted(names) for suffix in ("log", "stat", "pid")]

    def plugin_sockets(self) -> list[Path]:
        shared = (file.stem.removeprefix("shared-") for file in self._directory.glob("shared-*.toml"))
        of_shared = [path for plugin_id in shared for path in self._directory.glob(f"plugins/{plugin_id}/csi.sock*")]
        return [*_sockets_of_own_plugins(self._directory), *of_shared]

    def own_directories(self) -> list[Path]:
        return [self._directory]

    def uninstall(self, kept: Sequence[Path]) -> None:
        """Nothing was installed."""
