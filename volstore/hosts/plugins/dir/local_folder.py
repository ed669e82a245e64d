"""A folder on one host's own disks.

Users often give the volumes a disk of their own. While that disk isn't mounted, the folder is an empty directory on
the root file system. A plugin that worked there would report deletes that have deleted nothing, and its new volumes
would vanish from sight as soon as the disk is mounted over them. Not every disk is in /etc/fstab, as those of ZFS show.
So the plugin also notes the disk's mount point, in a directory outside the folder that its unit provides.
"""

import errno
import os
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.dir import files
from volstore.hosts.plugins.dir.shared_folder import unmounted_above
from volstore.linux.mounts import mountinfo

STATE = Path("/var/lib/volstore-dir")
"""The StateDirectory of volstore-dir.service. It lies outside /var/lib/volstore, which may be the disk itself."""
_NOTE = ".mount-point"


def check_disk_is_mounted(folder: Path, state: Path | None = None) -> None:
    """Raises OSError if the disk isn't mounted on which the folder lay at the plugin's last start, as noted in the
    directory `state`. Also if the folder is empty or missing, and /etc/fstab lists a disk for it that isn't mounted."""
    has_content = files.found_at(folder) and any(folder.iterdir())  # this also sets off an automount
    if state is not None and files.found_at(note := state / _NOTE):
        last = os.fsdecode(note.read_bytes())
        if folder.resolve().is_relative_to(last) and not mountinfo.read().at(last):
            cure = f"mount it, or delete {note} if the volumes have left that disk for good"
            raise OSError(errno.ENODEV, f"nothing is mounted at {last}, where the volumes' disk was: {cure}", folder)
    if not has_content and (point := unmounted_above(folder.resolve())):
        raise OSError(errno.ENODEV, f"nothing is mounted at {point}, which /etc/fstab lists", str(folder))


def prepare(folder: Path, state: Path | None = None) -> None:
    """Make the folder if it is missing, close it to other users, and note its disk in `state`. Raises OSError."""
    check_disk_is_mounted(folder, state)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.close_to_others(folder)
    if state is not None and (holder := mountinfo.read().holding(str(folder.resolve()))) and holder.point != "/":
        note, point = state / _NOTE, os.fsencode(holder.point)
        if not files.found_at(note) or note.read_bytes() != point:  # A restart must work with a full root disk.
            files.write(note, point)


class LocalFolder:
    """Remembers the file system on which the folder lies when the plugin starts."""

    def __init__(self, path: Path) -> None:
        real = path.resolve()
        self._mount_point = next(above for above in (real, *real.parents) if above.is_mount())

    def check(self) -> None:
        """Raises Refusal while that file system is unmounted."""
        if not self._mount_point.is_mount():
            raise Refusal("UNAVAILABLE", f"the file system at {self._mount_point} was unmounted")
