"""Runs LVM's and the file systems' programs.

None of them is ever killed or given a time limit: an LVM command that is cut short may leave a device suspended. Each
inherits the lock under which it was started, so the lock outlasts the plugin (volstore/linux/filesystem/lock_files.py).
"""

import asyncio
import os
import re
import subprocess
from collections.abc import Container, Sequence
from functools import cache
from pathlib import Path

from volstore.common.programs import find_program
from volstore.hosts.csi.serving import Refusal
from volstore.linux.process.children import pidfd_open
from volstore.linux.syscalls import memory_file
from volstore.protocol.replicas import PORTS

PACKAGES = {
    "lvm": "lvm2",
    "dmsetup": "dmsetup",
    **dict.fromkeys(("blkdiscard", "fstrim"), "util-linux"),
    "sync": "coreutils",
    **dict.fromkeys(("mount", "losetup"), "mount"),
    "modprobe": "kmod",
    **dict.fromkeys(("drbdsetup", "drbdmeta"), "drbd-utils"),
    **dict.fromkeys(("thin_check", "thin_dump", "thin_restore"), "thin-provisioning-tools"),
    **dict.fromkeys(("mkfs.ext4", "e2fsck", "resize2fs"), "e2fsprogs"),
    **dict.fromkeys(("mkfs.xfs", "xfs_growfs"), "xfsprogs"),
}
"""Debian's package of each program."""
_DEVICES = Path("/dev")
_NOT_SET = 5
"""The exit code of `lvm config` for a setting that no file has."""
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


class ProgramFailed(Refusal):
    def __init__(self, name: str, exit_code: int, said: str) -> None:
        super().__init__("INTERNAL", f"{name} failed with exit code {exit_code}: {said}")
        self.exit_code = exit_code


def find(name: str) -> str:
    """The program's path. Raises Refusal."""
    path = find_program(name)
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
    raise ProgramFailed(arguments[0] if name == "lvm" else name, code, said)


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


async def lvm(
    command: str,
    *arguments: str,
    lock: int | None = None,
    disks: Sequence[str] = (),
    checking: str = "",
    more: Sequence[str] = (),
) -> str:
    """Run an LVM command. It reads only `disks`, or all disks of this host if none are given. `checking` is the option
    with which it runs thin_check, in place of the usual ones. `more` has further settings."""
    only = [f"--devices={','.join(disks)}"] if disks else []
    of_check = [f'global/thin_check_options=["{checking}"]'] if checking else _accepting_leaks()
    settings = [*_SETTINGS, *of_check, *more, *([] if disks else await _without_replicated_disks())]
    return await run("lvm", command, "--config", " ".join(settings), *only, *arguments, lock=lock)


def _accepting_leaks() -> list[str]:
    """The setting with which a thin pool starts although a power cut has left a block taken but unused.

    Since version 1.0, thin_check fails on such a leak. With this setting, it accepts leaks and tree nodes with few
    entries, but still compares the mappings with their counts. Older versions accept a leaked data block anyway, and
    must not get the setting, because leaked metadata blocks are their only sign of lost mappings.
    """
    path = find_program("thin_check")  # A host with only shared groups may lack it.
    return ['global/thin_check_options=["-q","--ignore-non-fatal-errors"]'] if path and _major_version(path) else []


@cache
def _major_version(program: str) -> int:
    """0 if the program doesn't name its version."""
    said = subprocess.run([program, "-V"], capture_output=True, text=True, check=False).stdout
    version = re.search(r"(\d+)\.\d", said)
    return int(version[1]) if version else 0


async def _without_replicated_disks() -> list[str]:
    """The setting that keeps LVM from reading the devices of replicated volumes, because a frozen one would hang it.
    The setting replaces the host's own filter, so it ends with that filter."""
    if not (paths := _paths_of_replicated_disks()):
        return []
    said = await run("lvm", "config", "devices/global_filter", good=(0, _NOT_SET))
    of_host = said.partition("global_filter=")[2].strip().removeprefix("[").removesuffix("]")
    ours = "|".join(re.sub("[^A-Za-z0-9/:_-]", ".", path) for path in paths)
    patterns = filter(None, (f'"r%^({ours})$%"', of_host))
    return [f"devices/global_filter=[{','.join(patterns)}]"]


def _paths_of_replicated_disks() -> list[str]:
    """The links count too, because LVM reads a device if the host's filter accepts any one of its paths."""
    nodes = [node for node in _DEVICES.glob("drbd[0-9]*") if node.name[4:].isdecimal() and int(node.name[4:]) in PORTS]
    links = (link for place in ("block/*", "disk/*/*", "drbd/**/*") if nodes for link in _DEVICES.glob(place))
    return sorted(map(str, [*nodes, *(link for link in links if link.resolve() in nodes)]))
