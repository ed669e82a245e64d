"""Machines for the guides: each has a network address, processes, and an /etc, /opt and /var of its own.

They are namespaces of this one. Files that a test writes there are in memory, and vanish with the machine.
"""

import asyncio
import ctypes
import os
import shlex
import subprocess
import sys
from collections.abc import Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any

from tests.process.agents import until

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
        self.folder, self._own, self._addresses = folder, own, addresses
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
            (self.folder / place).mkdir()
            for name, text in programs.items():
                (self.folder / place / name).write_text(f"#!/bin/sh\n{text}\n")
                (self.folder / place / name).chmod(0o755)
        try:
            self._hub = self._held(["--net"], "ip link add hub type bridge && ip link set hub up && ip link set lo up")
            self._ip(self._hub, "link set hub address 02:00:00:00:00:01")  # or it changes when a port leaves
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

    def sh(self, script: str) -> str:
        """The output of a script on this machine, each of whose commands has to succeed."""
        done = subprocess.run(
            [*self.here(), "bash", "-ec", script], cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{script}\nfailed:\n{done.stdout}"
        return done.stdout

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in a thread that is in the machines' network."""

        def inside() -> T:
            with Path(f"/proc/{self._hub}/ns/net").open() as network:
                assert ctypes.CDLL(None).setns(network.fileno(), 0) == 0
            return asyncio.run(_tidily(work))

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(inside).result()

    @contextmanager
    def paused(self, address: str) -> Iterator[None]:
        """The machine's server stands still, while its kernel goes on accepting connections and data."""
        self.sh(f"ssh -n root@{address} 'kill -STOP $(cat /var/cache/volstore.pid)'")
        try:
            yield
        finally:
            self.sh(f"ssh -n root@{address} 'kill -CONT $(cat /var/cache/volstore.pid)'")

    @contextmanager
    def unplugged(self, address: str) -> Iterator[None]:
        """All packets from and to the machine are dropped."""
        port = f"port{self._addresses.index(address)}"
        self._ip(self._hub, f"link set {port} nomaster")
        try:
            yield
        finally:
            self._ip(self._hub, f"link set {port} master hub")

    @contextmanager
    def cut_off(self, address: str) -> Iterator[None]:
        """The machine reaches this machine, but none of the others."""
        process = int((self.folder / address / "pid").read_text())
        routes = [f"blackhole {other}" for other in self._addresses if other != address]
        self._ip(process, *(f"route add {route}" for route in routes))
        try:
            yield
        finally:
            self._ip(process, *(f"route delete {route}" for route in routes))

    def _add(self, number: int, address: str) -> None:
        own = self.folder / address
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


def _descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def _tidily[T](work: Coroutine[Any, Any, T]) -> T:
    """TLS connections close in the background, and the loop must outlast them."""
    before = _descriptors()
    result = await asyncio.wait_for(work, 300)
    await until(lambda: _descriptors() <= before, what="all connections are closed")
    return result


def _closed_paths() -> list[Path]:
    """Folders above our Python and our program that only root may enter: a unit's user must come through."""
    above = {parent for path in (Path(sys.base_prefix), ROOT) for parent in (path, *path.parents)}
    return sorted(path for path in above if not path.stat().st_mode & 1)


def _closed_to_others() -> set[str]:
    return {path.parts[1] for path in _closed_paths()}
