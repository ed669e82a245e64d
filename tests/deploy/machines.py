"""Machines for the guides: each has a network address, processes, and an /etc, /opt and /var of its own.

They are namespaces of this one. Files that a test writes there are in memory, and vanish with the machine.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path
from types import TracebackType

ROOT = Path(__file__).parents[2]
_BIN = Path(sys.prefix) / "bin"
_FOLDERS = ("etc", "opt", "var")

# On this machine: ssh and scp reach the others, and `make deb` compiles the program, which the units' user can't.
_SSH = """\
if [ "$1" = -n ]; then exec </dev/null; shift; fi
process=$(cat "$MACHINES/${1#root@}/pid"); shift
exec nsenter --target="$process" --net --mount --pid="/proc/$process/ns/pid_for_children" \\
    env -i HOME=/var/home PATH="$MACHINES/far:/opt/volstore/bin:$PATH" sh -c "cd /var/home && $*"
"""
_SCP = 'exec "$MACHINES/near/ssh" "${2%%:*}" "cat > $(basename "$1")" < "$1"'
_MAKE = f"""\
{sys.executable} -m compileall -q {ROOT}/volstore {ROOT}/cluster
mkdir -p dist && touch dist/volstore_0.1.0_amd64.deb
"""

# On the others: the package brings the program, and runs its script; systemd starts units.
_APT_GET = f"""\
mkdir -p /opt/volstore/bin
ln -sf {_BIN}/volstore /opt/volstore/bin/volstore
exec {ROOT}/deploy/packages/debian/postinst configure
"""
_SYSTEMCTL = f'exec {sys.executable} {ROOT}/tests/deploy/systemctl.py {ROOT}/deploy/systemd "$@"'


class NoMachines(Exception):
    """Machines can't be made here; the text says why."""


class Machines:
    """The machines at `addresses`, in one network with this one, which has `own`. For a `with` statement."""

    def __init__(self, folder: Path, own: str, addresses: list[str]) -> None:
        self._folder, self._own, self._addresses = folder, own, addresses
        self._running: list[subprocess.Popen[bytes]] = []
        self.environment = {
            "HOME": str(folder),
            "MACHINES": str(folder),
            "PATH": f"{folder}/near:{_BIN}:{os.environ['PATH']}",
        }

    def __enter__(self) -> Machines:
        """Raises NoMachines."""
        for place, programs in (
            ("near", {"ssh": _SSH, "scp": _SCP, "make": _MAKE}),
            ("far", {"apt-get": _APT_GET, "systemctl": _SYSTEMCTL}),
        ):
            (self._folder / place).mkdir()
            for name, text in programs.items():
                (self._folder / place / name).write_text(f"#!/bin/sh\n{text}\n")
                (self._folder / place / name).chmod(0o755)
        try:
            self._hub = self._held(["--net"], "ip link add hub type bridge && ip link set hub up && ip link set lo up")
            self._ip(self._hub, f"address add {self._own}/24 dev hub")
            for number, address in enumerate(self._addresses):
                self._add(number, address)
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in reversed(self._running):
            process.kill()  # all of the machine ends with it
            process.communicate()

    def here(self) -> list[str]:
        """The prefix of a command that runs on this machine, and reaches the others."""
        return ["nsenter", f"--target={self._hub}", "--net"]

    def _add(self, number: int, address: str) -> None:
        own = self._folder / address
        own.mkdir()
        folders = {*_FOLDERS, *_closed_to_others()}
        mounts = [f"mount -t tmpfs none {own}"]
        for name in folders:
            layers = f"lowerdir=/{name},upperdir={own}/{name}/upper,workdir={own}/{name}/work"
            mounts += [f"mkdir -p {own}/{name}/upper {own}/{name}/work", f"mount -t overlay -o {layers} none /{name}"]
        mounts += [f"chmod o+x {shlex.quote(str(path))}" for path in _closed_paths()]
        mounts += ["mkdir /var/home", "mount -t proc proc /proc", "ip link set lo up"]
        process = self._held(["--net", "--mount", "--pid", "--fork", "--kill-child"], " && ".join(mounts))
        self._ip(self._hub, f"link add port{number} type veth peer name eth0 netns {process}")
        self._ip(self._hub, f"link set port{number} master hub up")
        self._ip(process, f"address add {address}/24 dev eth0", "link set eth0 up")
        (own / "pid").write_text(str(process))

    def _held(self, namespaces: list[str], setup: str) -> int:
        """A process in new namespaces, which live as long as it does. Raises NoMachines."""
        # Ended processes leave no zombies, as under init.
        script = f"{setup} && echo ready && exec env --ignore-signal=CHLD cat"
        process = subprocess.Popen(
            ["unshare", *namespaces, "sh", "-c", script],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        self._running.append(process)
        assert process.stdout is not None
        if (said := process.stdout.readline()) != b"ready\n":
            raise NoMachines(f"this machine can't be divided: {said.decode().strip()}")
        return process.pid

    def _ip(self, process: int, *commands: str) -> None:
        for command in commands:
            subprocess.run(["nsenter", f"--target={process}", "--net", "ip", *command.split()], check=True)


def _closed_paths() -> list[Path]:
    """Folders above our Python and our program that only root may enter: a unit's user must come through."""
    above = {parent for path in (Path(sys.base_prefix), ROOT) for parent in (path, *path.parents)}
    return sorted(path for path in above if not path.stat().st_mode & 1)


def _closed_to_others() -> set[str]:
    return {path.parts[1] for path in _closed_paths()}
