"""A folder on one host's own disks.

Users often give the volumes a disk of their own. While that disk isn't mounted, the folder is an empty directory on
the root file system. A plugin that worked there would report deletes that have deleted nothing, and its new volumes
would vanish from sight as soon as the disk is mounted over them.
"""

from __future__ import annotations

import errno
from pathlib import Path

from volstore.csi.serving import Refusal
from volstore.plugins.dir import files
from volstore.plugins.dir.shared_folder import unmounted_above


def check_disk_is_mounted(folder: Path) -> None:
    """Raises OSError if the folder is empty or missing, and /etc/fstab lists a disk for it that isn't mounted."""
    if files.found_at(folder) and any(folder.iterdir()):  # this also sets off an automount
        return
    if point := unmounted_above(folder.resolve()):
        raise OSError(errno.ENODEV, f"nothing is mounted at {point}, which /etc/fstab lists", str(folder))


def prepare(folder: Path) -> None:
    """Make the folder if it is missing, and close it to other users. Raises OSError."""
    check_disk_is_mounted(folder)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.close_to_others(folder)


class LocalFolder:
    """Remembers the file system on which the folder lies when the plugin starts."""

    def __init__(self, path: Path) -> None:
        real = path.resolve()
        self._mount_point = next(above for above in (real, *real.parents) if above.is_mount())

    def check(self) -> None:
        """Raises Refusal while that file system is unmounted."""
        if not self._mount_point.is_mount():
            raise Refusal("UNAVAILABLE", f"the file system at {self._mount_point} was unmounted")
