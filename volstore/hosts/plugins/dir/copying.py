"""Copies a volume or a snapshot, and says whether the copy shows a single moment.

`cp` does the work, because it keeps owners, links, attributes and holes. Around it, a `Watch` finds out whether the
files changed meanwhile, and room.py keeps the storage from filling up.
"""

import errno
import logging
import os
import re
import select
import stat
import subprocess
import threading
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from volstore.hosts.csi import threads
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir import files, room
from volstore.hosts.plugins.dir.room import Room
from volstore.linux import syscalls
from volstore.linux.filesystem import files as kernel
from volstore.linux.filesystem import trees
from volstore.linux.filesystem.changes import Watch
from volstore.linux.mounts import mountinfo

TRIES = 3
RETRY_SECONDS = 120.0
"""A copy during which files have changed is made again, up to three times in all. No further try begins after this
time, because a volume that takes so long to copy will hardly stay quiet for as long."""
PAUSE_SECONDS = 0.5
_CP = ("cp", "--archive", "--reflink=auto", "--no-target-directory")
_VANISHED = re.compile(
    r"(: (No such file or directory|Stale file handle|Not a directory|Too many levels of symbolic links)"
    r"( \(os error \d+\))?|, as it was replaced while being copied|cannot read symbolic link .*: Invalid argument)$"
)
"""These are cp's messages about a file that was removed or replaced after its directory was listed. cp quotes the
names, so each message is a single line, and no name can imitate its end."""
_FULL = re.compile(r": (No space left on device|Disk quota exceeded)( \(os error \d+\))?$")

log = logging.getLogger(__name__)


class Copied(NamedTuple):
    """`began` is in nanoseconds since 1970. A copy is `inconsistent` if files changed while it was made."""

    began: int
    inconsistent: bool


async def copy(source: Path, target: Path, space: Room) -> Copied:
    """Copy a file or a tree, and sync the copy. Cancelling the call stops the copy. Raises Refusal and OSError."""
    return await threads.stoppable(lambda stop: _copy(source, target, space, stop))


def _copy(source: Path, target: Path, space: Room, stop: threading.Event) -> Copied:
    inode, last_start = source.lstat().st_ino, time.monotonic() + RETRY_SECONDS
    for tries_left in reversed(range(TRIES)):
        copied = _try(source, target, space, stop)
        # If another host has erased the source meanwhile, the copy has only a part of the files.
        files.forget_cache(source.parent)
        if source.lstat().st_ino != inode:
            raise OSError(errno.ESTALE, "it was deleted while it was copied", str(source))
        if not copied.inconsistent or not tries_left or time.monotonic() > last_start:
            break
        trees.erase(target)
        if stop.wait(PAUSE_SECONDS):
            raise trees.Stopped
    if copied.inconsistent:
        log.warning("Warning: files in %s changed while they were copied, so the copy is marked", source)
    kernel.sync_file_system(target.parent)
    return copied


def _try(source: Path, target: Path, space: Room, stop: threading.Event) -> Copied:
    with trees.own_files(source) as view:
        if view.descriptors:
            log.warning("Warning: other file systems are mounted inside %s, and are no part of its copy", source)
        watch = Watch(view.path, source.parent, stop)
        before = watch.survey()
        watch.arm(before)
        began = time.time_ns()
        needed = room.Amount(before.size, before.inodes)
        with space.taking(needed, target.parent), _without_links(source, target) as paths:
            is_whole = _run_cp(paths or _Paths(view.path, str(target), view.descriptors), space, stop)
        return Copied(began, not is_whole or watch.has_changed(before))


class _Paths(NamedTuple):
    """The arguments of cp, and the descriptors that cp must inherit to use them."""

    source: str
    target: str
    descriptors: tuple[int, ...]


@contextmanager
def _without_links(source: Path, target: Path) -> Iterator[_Paths | None]:
    """Yield paths in a private mount that follows no symbolic link, and shows no other mounts. cp opens each file by
    its whole path, so it would copy files of the host if a service replaced a directory with a link meanwhile.

    Yields None for a block volume, which has no directories, and if the plugin may not mount, as without root. Raises
    Refusal if the kernel is too old, or if the folder's mount is unbindable.
    """
    table = mountinfo.read()
    # Before Linux 5.18, files share their blocks only within one mount, so that mount should show the target too.
    is_beside = table.holding(str(source)) == table.holding(str(target))
    top = Path(os.path.commonpath([source, target])) if is_beside else source
    with ExitStack() as opened:
        paths, tree = None, None
        try:
            if stat.S_ISDIR(source.lstat().st_mode):
                opened.callback(os.close, tree := syscalls.open_without_mounts(str(top)))
                syscalls.forbid_links(tree)
                shown_target = f"/proc/self/fd/{tree}/{target.relative_to(top)}" if is_beside else str(target)
                paths = _Paths(f"/proc/self/fd/{tree}/{source.relative_to(top)}", shown_target, (tree,))
        except OSError as error:
            if error.errno in (errno.ENOSYS, errno.EINVAL):
                needs = "Linux 5.14" if error.errno == errno.ENOSYS or tree else f"a mount at {top} that can be bound"
                why = "otherwise a link could bring files of the host into the copy"
                raise Refusal("FAILED_PRECONDITION", f"a copy of a directory needs {needs}: {why}") from error
            if error.errno != errno.EPERM:
                raise
        yield paths


def _run_cp(paths: _Paths, space: Room, stop: threading.Event) -> bool:
    """Returns False if files have vanished during the copy. Any other error stops the copy at once."""
    process = subprocess.Popen(
        [*_CP, paths.source, paths.target],
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        env=os.environ | {"LC_ALL": "C"},
        pass_fds=paths.descriptors,
        preexec_fn=kernel.die_with_parent,  # Nothing would watch the free space for the `cp` of a killed plugin.
    )
    is_whole = True
    with process, closing(_complaints(process, space, stop)) as complaints:
        try:
            for line in complaints:
                if not _VANISHED.search(line):
                    raise _failure(line)
                is_whole = False
            code = process.wait()
        finally:
            process.kill()
    if code != (0 if is_whole else 1):
        raise OSError(errno.EIO, f"cp has ended with the code {code}")
    return is_whole


def _complaints(process: subprocess.Popen[bytes], space: Room, stop: threading.Event) -> Generator[str]:
    """Yield the lines of cp's errors until cp ends, and watch the free space meanwhile."""
    assert process.stderr is not None
    pipe, rest = process.stderr.fileno(), b""
    waiting = select.poll()
    waiting.register(pipe, select.POLLIN)
    while not stop.is_set():
        if waiting.poll(space.check() * 1000):
            if not (read := os.read(pipe, 65536)):
                return
            *lines, rest = (rest + read).split(b"\n")
            yield from (line.decode(errors="replace") for line in lines)
    raise trees.Stopped


def _failure(line: str) -> Exception:
    if _FULL.search(line):
        return room.filled_up()
    line = re.sub(r"/proc/self/fd/\d+/", "", line)
    short = line if len(line) <= 600 else f"{line[:300]}…{line[-300:]}"
    if line.endswith(": File name too long"):
        return Refusal("FAILED_PRECONDITION", f"the volume has a path of about 4,096 bytes or more: {short}")
    return OSError(errno.EIO, short)
