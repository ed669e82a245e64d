"""Small file systems on loop devices, and the directory plugin on them."""

import errno
import os
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir.plugin import DirPlugin
from volstore.protocol.plugin_properties import INCONSISTENT

MIB = 2**20
MOUNT = {"mount": {}, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}
KINDS = ("ext4", "xfs", "btrfs")
_SMALLEST = {"ext4": 128, "xfs": 300, "btrfs": 256}


def sh(*command):
    return subprocess.run(list(map(str, command)), check=True, capture_output=True, text=True, timeout=300).stdout


@contextmanager
def file_system(folder, kind, *options, mebibytes=0):
    """Make a file system in a file below `folder`, and yield its mount point."""
    point, image = folder / "point", folder / "image"
    point.mkdir()
    if os.geteuid() != 0:
        pytest.skip("there is no root")
    if kind == "tmpfs":
        sh("mount", "-t", "tmpfs", "-o", "size=256M", "tmpfs", point)
    elif program := shutil.which(f"mkfs.{kind}", path=f"{os.environ['PATH']}:/usr/sbin:/sbin"):
        with image.open("wb") as file:
            file.truncate((mebibytes or _SMALLEST[kind]) * MIB)
        sh(program, "-q", *options, image)
        sh("mount", "-o", "loop", image, point)
    else:
        pytest.skip(f"there is no mkfs.{kind}")
    try:
        yield point
    finally:
        sh("umount", "--lazy", point)
        image.unlink(missing_ok=True)


def free(point):
    found = os.statvfs(point)
    return found.f_bavail * found.f_frsize


def fill(directory):
    """Write, as a service that is root would, until no further byte fits. Then try to add directories and files."""
    for _ in range(2):  # Some file systems find more room after a sync.
        for size in (MIB, 4096):
            with _until_full(), (directory / f"filler-{size}").open("ab", buffering=0) as file:
                while True:
                    file.write(b"x" * size)
        for make in (lambda path: path.mkdir(), lambda path: path.touch()):
            with _until_full():
                for _ in range(200):
                    make(directory / os.urandom(100).hex())
        sh("sync", "--file-system", directory)


@contextmanager
def _until_full():
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise


class Folder:
    """The plugin on a folder, with the volume "v"."""

    def __init__(self, root, **options):
        self.root, self.volume = root, root / "v"
        self.volume.mkdir(exist_ok=True)
        self.calls = DirPlugin(root, "h1", **options).answers()

    async def snapshot(self, name="s", **more):
        """Returns the copy's directory, and whether the copy is marked."""
        made = (await self.calls["CreateSnapshot"]({"name": name, "source_volume_id": "v", **more}))["snapshot"]
        return self.root / f".snapshot-{name}/data", made.get("inconsistent", False)

    async def clone(self, name="c", source=None, **more):
        source = source or {"volume": {"volume_id": "v"}}
        request = {"name": name, "volume_capabilities": [MOUNT], "volume_content_source": source, **more}
        made = (await self.calls["CreateVolume"](request))["volume"]
        return self.root / name, INCONSISTENT in made.get("volume_context", {})

    async def restore(self, snapshot, name="r"):
        return await self.clone(name, {"snapshot": {"snapshot_id": snapshot}})

    async def delete(self, name="v"):
        await self.calls["DeleteVolume"]({"volume_id": name})

    def names(self):
        return sorted(path.name for path in self.root.iterdir() if path.name != "lost+found")


async def refusal_of(call):
    with pytest.raises(Refusal) as refused:
        await call
    return refused.value
