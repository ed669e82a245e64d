"""The paths at which this host is set up to mount volstore's volumes, by fstab or by mount units.

Services are set to start on such a path whether the volume is there or not. So its mount point stays immutable while
the volume is absent; otherwise they would write to the host's own disk, and the next mount would hide what they wrote.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from volstore.linux.mountinfo import plain

AUTOMOUNT = "autofs"
"""The type of the mount that x-systemd.automount puts under the volume. It is no sign that the path is taken."""
FSTAB = Path("/etc/fstab")
UNIT_DIRECTORIES = tuple(Path(top, "systemd/system") for top in ("/etc", "/run", "/usr/local/lib", "/usr/lib"))
_SETTING = re.compile(rb"^[ \t]*(Type|Where)[ \t]*=[ \t]*(.*?)\s*$", re.MULTILINE)


def configured(fstab: Path = FSTAB, unit_directories: Iterable[Path] = UNIT_DIRECTORIES) -> set[str]:
    """The paths with the links above them resolved, as mount(8) passes them. No mount point itself is looked at: its
    file system may be dead, or a look may set off its automount."""
    units = (file for directory in unit_directories for file in directory.glob("*.mount"))
    paths = (Path(os.path.normpath(path)) for path in (*_of_fstab(fstab), *_of_units(units)) if path.startswith("/"))
    return {str(path.parent.resolve() / path.name) for path in paths}


def _content(file: Path) -> bytes:
    """mount(8) and systemd skip a file that they can't read, too."""
    try:
        return file.read_bytes()
    except OSError:
        return b""


def _of_fstab(file: Path) -> Iterator[str]:
    for fields in map(bytes.split, _content(file).splitlines()):
        if fields[2:3] == [b"volstore"] and not fields[0].startswith(b"#"):
            yield plain(fields[1])


def _of_units(files: Iterable[Path]) -> Iterator[str]:
    for file in files:
        settings = dict(_SETTING.findall(_content(file)))
        if settings.get(b"Type") == b"volstore":
            yield os.fsdecode(settings.get(b"Where", b"")).replace("%%", "%")
