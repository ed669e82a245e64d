"""Finds the processes that use a volume, in /proc."""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from volstore.node import mountinfo
from volstore.node.mountinfo import Mount
from volstore.node.paths import Paths, VolumeKey


def using(path: str) -> list[str]:
    """Processes with their directory, root or open files in a mount."""
    return _named(lambda process: any(_links_into(process, path)))


def writing(path: str) -> list[str]:
    """Processes that could go on writing to a mount after a lazy unmount."""
    return _named(lambda process: _writes(process, path))


def naming(path: str) -> list[str]:
    """Processes with a path in their command line, as `mount` has."""
    return _named(lambda process: os.fsencode(path) in (process / "cmdline").read_bytes())


async def other_mount(paths: Paths, key: VolumeKey, item: str, path: str, *, idle: bool) -> str:
    """Describes a writable mount that somebody made of a target, as a container has; "" if there is none. It would
    outlast our unmount, and the kernel doesn't call the target busy for it. `path` is the user's. `idle`: also one in
    which no process writes now.
    """
    target, table = paths.target(key, item), mountinfo.read()
    if not table.at(target):
        return ""
    volume = table.at(target)[-1]
    here = [mount for mount in table if _shows(mount, volume)]
    # The table is in the order of mounting: earlier mounts are the driver's sources.
    drivers = tuple(mount.point for mount in here[: here.index(volume)])
    others = {one.origin for one in here if one.point.startswith(paths.base + "/") and key.hash not in one.point}
    own_end = target.removeprefix(paths.base)
    for processes in _by_namespace():
        home = Path(f"/proc/{os.getpid()}") in processes
        await asyncio.sleep(0)
        mounts = [mount for mount in _mounts_of(processes, volume.device) if _shows(mount, volume)]
        # A namespace with the target is the host's, a copy of it, or the driver's.
        start = next((at for at, mount in enumerate(mounts) if mount.point.endswith(own_end)), None)
        if start is None and any(key.hash in mount.point for mount in mounts):
            continue  # it belongs to another agent on this kernel
        for at, mount in enumerate(mounts):
            if mount.read_only or mount.origin in others or mount.point.endswith(drivers):
                continue
            ours = key.hash in mount.point or bool(path and mount.point.endswith(path))
            if ours and home:
                continue  # the kernel refuses to unmount it while it is used
            if start is not None and at < start and not ours:
                continue
            if idle and not (ours and start is not None):
                who = ["this host"] if home else _named(Path.exists, processes)
            else:
                who = _writers(processes, mount.point)
            if who:
                return f"the volume is also mounted at {mount.point}, for {', '.join(who)}"
    return ""


def _writers(processes: Collection[Path], path: str) -> list[str]:
    return _named(lambda process: _writes(process, path), processes)


def _shows(mount: Mount, volume: Mount) -> bool:
    return mount.device == volume.device and _is_in(mount.root, volume.root)


def _is_in(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory.rstrip("/") + "/")


def _all() -> list[Path]:
    return [process for process in Path("/proc").iterdir() if process.name.isdigit()]


def _by_namespace() -> Collection[list[Path]]:
    found: dict[str, list[Path]] = {}
    for process in _all():
        try:
            namespace = os.readlink(f"{process}/ns/mnt")  # noqa: PTH115  # 1,000s of these
        except OSError:  # it has ended meanwhile
            continue
        found.setdefault(namespace, []).append(process)
    return found.values()


def _mounts_of(processes: list[Path], device: str) -> list[Mount]:
    """A device's mounts in the namespace of these processes."""
    wanted = f" {device} ".encode()
    for process in processes:
        try:
            lines = (process / "mountinfo").read_bytes().split(b"\n")
        except OSError:  # it has ended meanwhile
            continue
        return list(mountinfo.parse(b"\n".join(line for line in lines if wanted in line)))
    return []


def _named(are_meant: Callable[[Path], bool], among: Collection[Path] = (), most: int = 5) -> list[str]:
    """Processes as "name[pid]", chosen by their directories in /proc."""
    found = []
    for process in among or _all():
        try:
            if are_meant(process):
                found.append(f"{(process / 'comm').read_text(errors='replace').strip()}[{process.name}]")
        except OSError:  # it has ended meanwhile
            continue
        if len(found) == most:
            break
    return found


def _links_into(process: Path, path: str) -> Iterator[str]:
    for link in (process / "cwd", process / "root", *(process / "fd").iterdir()):
        try:
            to = os.readlink(link)  # noqa: PTH115  # 10,000s of these
        except OSError:  # it was closed meanwhile
            continue
        if _is_in(to, path):
            yield str(link)


def _writes(process: Path, path: str) -> bool:
    if any(map(_may_write_in, _links_into(process, path))):
        return True
    # A shared mapping needs no open file.
    shared = (line for line in (process / "maps").read_bytes().split(b"\n") if b" rw-s " in line)
    return any(_is_in(os.fsdecode(line.split(maxsplit=5)[-1]), path) for line in shared)


def _may_write_in(link: str) -> bool:
    """An open directory is enough to create files in it."""
    parent, _, name = link.rpartition("/")
    if not parent.endswith("/fd"):
        return True
    try:
        if stat.S_ISDIR(os.stat(link).st_mode):  # noqa: PTH116  # of /proc
            return True
        with open(f"{parent}info/{name}") as file:  # noqa: PTH123
            flags = next(line.split()[1] for line in file if line.startswith("flags:"))
    except (OSError, StopIteration):  # The file was closed meanwhile, or its storage is gone.
        return os.path.lexists(link)
    return int(flags, 8) & os.O_ACCMODE != os.O_RDONLY
