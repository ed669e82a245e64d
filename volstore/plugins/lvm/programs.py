"""Runs LVM's and the file systems' programs.

None of them is ever killed or given a time limit: an LVM command that is cut short may leave a device suspended. Each
inherits the lock under which it was started, so the lock outlasts the plugin (volstore/linux/lock_files.py).
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from collections.abc import Container

from volstore.csi.serving import Refusal
from volstore.linux.children import pidfd_open

PACKAGES = {
    "lvm": "lvm2",
    "dmsetup": "dmsetup",
    "blkdiscard": "util-linux",
    "mount": "mount",
    "thin_check": "thin-provisioning-tools",
    **dict.fromkeys(("mkfs.ext4", "e2fsck", "resize2fs"), "e2fsprogs"),
    **dict.fromkeys(("mkfs.xfs", "xfs_growfs"), "xfsprogs"),
}
"""Debian's package of each program."""
_LONGEST_ERROR = 1000


def find(name: str) -> str:
    """The program's path. Raises Refusal."""
    path = shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")
    if path is None:
        raise Refusal("FAILED_PRECONDITION", f"the program {name} is missing: install the package {PACKAGES[name]}")
    return path


async def run(name: str, *arguments: str, lock: int | None = None, good: Container[int] = (0,)) -> str:
    """The program's output. `lock` is the descriptor of a lock file, and `good` has the exit codes that mean success.
    Raises Refusal and OSError."""
    # With pipes, the end of the plugin would kill the program by SIGPIPE when it prints its next line.
    with (
        os.fdopen(os.memfd_create("output"), "w+", errors="replace") as output,
        os.fdopen(os.memfd_create("errors"), "w+", errors="replace") as errors,
    ):
        code = await _exit_code([find(name), *arguments], lock, output.fileno(), errors.fileno())
        output.seek(0)
        errors.seek(0)
        if code in good:
            return output.read()
        said = " ".join((errors.read() + output.read()).split())[-_LONGEST_ERROR:]
    raise Refusal("INTERNAL", f"{arguments[0] if name == 'lvm' else name} failed with exit code {code}: {said}")


def _start(command: list[str], lock: int | None, output: int, errors: int) -> subprocess.Popen[bytes]:
    """asyncio's own subprocesses are killed when the event loop ends."""
    return subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL if lock is None else lock,
        stdout=output,
        stderr=errors,
        env=os.environ | {"LC_ALL": "C"},
        start_new_session=True,
    )


async def _exit_code(command: list[str], lock: int | None, output: int, errors: int) -> int:
    child, loop, ended = _start(command, lock, output, errors), asyncio.get_running_loop(), asyncio.Event()
    watched = pidfd_open(child.pid)
    loop.add_reader(watched, ended.set)
    try:
        await ended.wait()
    finally:
        loop.remove_reader(watched)
        os.close(watched)
    return child.wait()


async def lvm(command: str, *arguments: str, lock: int | None = None) -> str:
    """Run an LVM command. It scans all disks, because this host's hints miss a disk that another host has added. It
    discards no extents, because they may have just been erased for a volume that grows."""
    settings = 'devices/hints="none" devices/issue_discards=0 report/time_format="%s"'
    return await run("lvm", command, "--config", settings, *arguments, lock=lock)
