"""Helpers that the tests of volumes that leave a host share."""

import contextlib
import json
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.hosts.csi.fleet import Host
from tests.hosts.csi.world import World, attachment, claim, until
from volstore.linux import syscalls

MAPS = """
import mmap, os, sys
mapped = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
os.closerange(3, 99)
print(flush=True)
sys.stdin.read()
"""


def mounted(world: World, disk: str = "db1") -> Path:
    world.start_driver()
    world.start_agent()
    path = world.user / "db"
    world.want(attachment(claim(path=str(path)), external_id=disk))
    world.published()
    return path


def release(world: World, *, force: bool = False) -> None:
    world.want(attachment(claim(path=str(world.user / "db"), released=True, force=force), state="leaving"))


@contextlib.contextmanager
def running(*arguments: str) -> Iterator[int]:
    """A process that has printed a line, and ends with its input."""
    with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"\n"
        yield process.pid


def container(script: str) -> contextlib.AbstractContextManager[int]:
    return running("unshare", "-m", "--propagation", "slave", "sh", "-ec", f"{script}; echo; exec cat")


def share(directory: Path) -> None:
    """Let mounts in it propagate, as systemd does for `/`."""
    syscalls.bind(str(directory), str(directory))
    syscalls.make_private(str(directory))
    syscalls.make_shared(str(directory))


def told(host: Host, **request: Any) -> Iterator[dict[str, Any]]:
    """The agent's answers to a command, without a process for it."""
    with socket.socket(socket.AF_UNIX) as line:
        until(lambda: line.connect_ex(str(host.socket)) == 0, host.text)
        line.sendall(json.dumps({"Wait": 60, **request}).encode() + b"\n")
        with line.makefile() as answers:
            yield from map(json.loads, answers)


def done(host: Host, **request: Any) -> Any:
    *_, last = told(host, **request)
    assert "Done" in last, last
    return last["Done"]
