"""Finds the processes that use a volume, in /proc."""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Callable, Collection, Iterator
from operator import itemgetter
from pathlib import Path

from volstore.node import mountinfo
from volstore.node.mountinfo import Mount
from volstore.node.paths import NAMELESS, Paths, VolumeKey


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
            # Without a record, any bind on this host may be the user's path.
            harmless = mount.read_only and not (home and item.startswith(NAMELESS))
            if harmless or mount.origin in others or mount.point.endswith(drivers):
                continue
            ours = key.hash in mount.point or bool(path and mount.point.endswith(path))
            if ours and home:
                continue  # the kernel refuses to unmount it while it is used
            if start is not None and at < start and not ours:
                continue
            # A copy of our mount ends with it. One that has outlasted it counts as any other mount.
            follows = ours and start is not None and (key.hash in mount.point or bool(table.at(path)))
            if idle and not follows:
                who = ["this host"] if home else _named(Path.exists, processes)
            else:
                who = _writers(processes, mount.point)
            if who:
                return f"the volume is also mounted at {mount.point}, for {', '.join(who)}"
    return ""


async def copies(paths: Paths, target: str, path: str, origin: tuple[str, str]) -> list[tuple[Path, str]]:
    """Copies of our mount at a user's path, in namespaces that began as copies of the host's: a process there, and the
    mount point as it sees it. Copies that another mount covers are left out."""
    own_end, found = target.removeprefix(paths.base), []
    for processes in _by_namespace():
        await asyncio.sleep(0)
        if Path(f"/proc/{os.getpid()}") in processes:
            continue
        if any(mount.point.endswith(own_end) for mount in _mounts_of(processes, origin[0])):
            visible = {mount.point: mount.origin for mount in _mounts_of(processes) if mount.point.endswith(path)}
            found += [(processes[0], point) for point, shown in visible.items() if shown == origin]
    return found


def _writers(processes: Collection[Path], path: str) -> list[str]:
    return _named(lambda process: _writes(process, path), processes)


def _shows(mount: Mount, volume: Mount) -> bool:
    return mount.device == volume.device and _is_in(mount.root, volume.root)


def _is_in(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory.rstrip("/") + "/")


def _all() -> list[Path]:
    return [process for process in Path("/proc").iterdir() if process.name.isdigit()]


def _by_namespace() -> Collection[list[Path]]:
    """A process sees only the mounts below its root. So each list begins with the widest view: this process, or the one
    with the shortest root. The kernel's threads, which may see nothing, are left out."""
    found: dict[str, list[tuple[int, Path]]] = {}
    own = str(os.getpid())
    for process in _all():
        try:
            _, namespace, root = (os.readlink(f"{process}/{name}") for name in ("exe", "ns/mnt", "root"))  # noqa: PTH115  # 1,000s
        except OSError:  # it has ended meanwhile, or has no program
            continue
        found.setdefault(namespace, []).append((0 if process.name == own else len(root), process))
    return [[process for _, process in sorted(some, key=itemgetter(0))] for some in found.values()]


def _mounts_of(processes: list[Path], device: str = "") -> list[Mount]:
    """The mounts in the namespace of these processes: those of a device, or all."""
    wanted = f" {device} ".encode() if device else b""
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
