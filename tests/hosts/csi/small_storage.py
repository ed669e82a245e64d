"""Hosts whose real directory plugins keep their volumes on a small file system, and the commands of their owner."""

import contextlib
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests import forked
from tests.forked import Program
from tests.hosts.csi.fleet import Fleet, Host
from tests.hosts.csi.world import until
from volstore.linux import syscalls

_COMMAND = Program("volstore", ("volstore.cli.volumes.commands", "volstore.cli.operator.health"))


@contextlib.contextmanager
def file_system(folder: Path, size: int, *mkfs: str) -> Iterator[Path]:
    """A new file system in a sparse file. `mkfs` is the command that makes it."""
    image, point = folder / "image", folder / "mounted"
    point.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(size)
    subprocess.run([*mkfs, image], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", image, point], check=True)
    try:
        yield point
    finally:
        syscalls.unmount(str(point), detach=True)
        image.unlink()


class DirHost(Host):
    """A host that runs `volstore plugin dir` on `folder`."""

    def __init__(self, fleet: Fleet, name: str, folder: Path, *flags: str) -> None:
        super().__init__(fleet, name)
        self._arguments = [str(folder), "--node-id", name, "--socket", self.driver_settings.socket, *flags]
        fleet.hosts.append(self)

    def start_driver(self) -> None:
        self.driver = subprocess.Popen([sys.executable, "-m", "volstore", "plugin", "dir", *self._arguments])
        until(Path(self.driver_settings.socket).exists, "the plugin listens")


def volstore(fleet: Fleet, line: str, server: int = 0) -> tuple[int, str, str]:
    """Run a command line without its first word. Options go before the "--" that advice may have."""
    words = shlex.split(line)
    end = words.index("--") if "--" in words else len(words)
    return forked.run(_COMMAND, [*words[:end], f"--address={fleet.servers[server].url}", *words[end:]], 200)


def done(fleet: Fleet, line: str) -> str:
    code, out, err = volstore(fleet, line)
    assert code == 0, (line, out, err)
    return out


def storage_problems(fleet: Fleet) -> dict[str, str]:
    """The texts of health about storage, by their kinds."""
    details = until(lambda: fleet.ask("GET", "/v1/operator/health"), "health answers")["Details"]
    return {found["Kind"]: found["Text"] for found in details if found["Kind"].startswith(("storage-", "disk-"))}


def advised(text: str) -> list[str]:
    """The commands in a problem's text, for `volstore`."""
    return re.findall(r"`volstore ([^`]*)`", text)
