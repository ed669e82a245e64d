"""Runs LVM's and the file systems' programs.

None of them is ever killed or given a time limit: an LVM command that is cut short may leave a device suspended. Each
inherits the lock under which it was started, so the lock outlasts the plugin (volstore/linux/lock_files.py).
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
from collections.abc import Container, Sequence

from volstore.csi.serving import Refusal
from volstore.linux.children import pidfd_open
from volstore.linux.syscalls import memory_file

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
_ASIDE = re.compile(r"\s*WARNING: (Sum of all thin|You have not turned on|Set activation/thin_pool)")
_SETTINGS = (
    'devices/hints="none"',  # This host's hints miss a disk that another host has added.
    "devices/issue_discards=0",  # Freed extents may have just been erased for a volume that grows.
    'report/time_format="%s"',
    "log/report_command_log=0",  # Since 2.03.26, errors would otherwise go into the JSON report.
    # Each change leaves a copy of the metadata in /etc/lvm/archive, and by default all copies of 30 days are kept.
    "backup/retain_days=0",
    "backup/retain_min=30",
)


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
        os.fdopen(memory_file(), "w+", errors="replace") as output,
        os.fdopen(memory_file(), "w+", errors="replace") as errors,
    ):
        code = await _exit_code([find(name), *arguments], lock, output.fileno(), errors.fileno())
        output.seek(0)
        errors.seek(0)
        if code in good:
            return output.read()
        lines = (errors.read() + output.read()).splitlines()
    # LVM surrounds the reason with warnings about other things, such as the size of a thin pool.
    reasons = [line for line in lines if line.strip() and not _ASIDE.match(line)] or lines
    said = " ".join(" ".join(reasons).split())[-_LONGEST_ERROR:]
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


async def lvm(command: str, *arguments: str, lock: int | None = None, disks: Sequence[str] = ()) -> str:
    """Run an LVM command. It reads only `disks`, or all disks of this host if none are given."""
    only = [f"--devices={','.join(disks)}"] if disks else []
    return await run("lvm", command, "--config", " ".join(_SETTINGS), *only, *arguments, lock=lock)
