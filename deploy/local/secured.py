"""`make cluster ARGS=--secure`: three servers and a node, made by the commands that set up real machines.

Each "machine" is a directory. The node is left out without root.
"""

import os
import shlex
import subprocess
import sys
import time
from pathlib import Path

from volstore.registry.server.dev_node import Mounts
from volstore.setup.services import Processes

SERVERS, NODE = ("s1", "s2", "s3"), "h1"
_VOLSTORE = [sys.executable, "-P", "-m", "volstore"]
_STEP = 10


def is_in(folder: Path) -> bool:
    return (folder / SERVERS[0] / "admin-token").exists()


def runs_in(folder: Path) -> bool:
    return any(Processes(folder / name).running("volstore") for name in SERVERS)


def rehearse(folder: Path, port: int | None) -> int:
    """Run until KeyboardInterrupt, or until all servers have ended. Returns the exit code."""
    folder = folder.resolve()
    node = folder / NODE
    mounts = Mounts(node / "node.sock", str(node / "csi"))
    try:
        _set_up(folder, port)
        _greet(folder)
        return _watch(folder)
    except subprocess.CalledProcessError as error:
        return error.returncode
    except KeyboardInterrupt:
        return 0
    finally:
        if Processes(node).running("volstore-node"):
            mounts.unmount_volumes()
        for service in ("volstore-node", "volstore-dir"):
            Processes(node).stop(service)
        mounts.unmount_base()
        for name in SERVERS:
            Processes(folder / name).stop("volstore")
        print("All stopped", flush=True)


def _set_up(folder: Path, port: int | None) -> None:
    def server(number: int) -> list[str]:
        name = SERVERS[number]
        is_new = not (folder / name / "volstore.toml").exists()
        ports = ["--port", str((port or 4646) + _STEP * number)] if is_new or port else []
        return ["server", "--name", name, "--dir", str(folder / name), *ports]

    # Members need each other to get ready, so those of an earlier run start together.
    earlier = [number for number in (1, 2) if (folder / SERVERS[number] / "volstore.toml").exists()]
    starting = [subprocess.Popen([*_VOLSTORE, "setup", *server(n)], stdout=subprocess.DEVNULL) for n in earlier]
    try:
        _setup(*server(0))
        for process in starting:
            if process.wait():
                raise subprocess.CalledProcessError(process.returncode, process.args)
    finally:
        for process in starting:
            process.kill()
            process.wait()
    for number in (1, 2):
        if number not in earlier:
            _setup(*server(number), "--join", "-", stdin=_token(folder, "server"))
    if os.geteuid() == 0:
        _setup(
            "node",
            "--name",
            NODE,
            "--dir",
            str(folder / NODE),
            "--join",
            "-",
            "--plugin",
            "dir",
            stdin=_token(folder, "node"),
        )
    else:
        print("\nA node needs root, so there is none")


def _token(folder: Path, role: str) -> str:
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("VOLSTORE_", "NOMAD_"))}
    variables["XDG_CONFIG_HOME"] = str(folder / SERVERS[0])
    command = [*_VOLSTORE, "setup", "token", "create", "--role", role, "--ttl", "10m"]
    return subprocess.check_output(command, env=variables, text=True)


def _setup(*arguments: str, stdin: str = "") -> None:
    print(f"\n$ volstore setup {shlex.join(arguments)}", flush=True)
    done = subprocess.run(
        [*_VOLSTORE, "setup", *arguments], input=stdin, stdout=subprocess.PIPE, text=True, check=False
    )
    print(done.stdout, end="", flush=True)
    done.check_returncode()


def _greet(folder: Path) -> None:
    variables = {"XDG_CONFIG_HOME": folder / SERVERS[0], "VOLSTORE_NODE_SOCKET": folder / NODE / "node.sock"}
    exports = " ".join(f"{name}={shlex.quote(str(path))}" for name, path in variables.items())
    print(
        "\nThe cluster runs; Ctrl-C stops it. Try in a second terminal:\n"
        f"  export PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH {exports}\n"
        "  volstore server members\n"
        "  volstore node status\n"
        "In a browser: volstore ui",
        flush=True,
    )


def _watch(folder: Path) -> int:
    """A server that ends is reported, but not restarted, so that one can look at it."""
    running = set(SERVERS)
    while running:
        for name in sorted(running):
            if not Processes(folder / name).running("volstore"):
                running.remove(name)
                print(f"{name} has ended; the last lines of {folder / name / 'volstore.log'} say why", flush=True)
        time.sleep(0.2)
    return 1
