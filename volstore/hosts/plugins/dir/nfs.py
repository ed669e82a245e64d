"""Mounts an NFS export with the kernel's client.

The plugin does this itself, because a mount unit of systemd would fail for good if the server is late at boot. Also,
ordering the plugin after such a unit would make a cycle, as network mounts come after volstore-holds.service.
"""

import errno
import ipaddress
import posixpath
import re
import subprocess
from pathlib import Path

from volstore.common.programs import find_program
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo

MOUNT_SECONDS = 60.0
_OPTIONS = "hard,retry=0"
"""With a soft mount, writes would be lost when the server is away for long. /etc/nfsmount.conf may add options."""
_MOUNTS = Path("/proc/self/mounts")
_EXPORT = re.compile(r"(?:\[(?P<address>[^\]]+)\]|[A-Za-z0-9_][A-Za-z0-9_.-]*):(?P<path>/[^\x00-\x1f]*)")


def parse_export(text: str) -> str:
    """HOST:/PATH in its plain form. Raises ValueError."""
    found = _EXPORT.fullmatch(text)
    if found is None or text.startswith("nfs://"):
        raise ValueError(f"{text!r} is no NFS export: write it as HOST:/PATH, or as [IPv6]:/PATH")
    if found["address"]:
        ipaddress.IPv6Address(found["address"])
    return text[: found.start("path")] + posixpath.normpath("/" + found["path"].lstrip("/"))


def program() -> str:
    """The path of mount.nfs. Raises OSError."""
    found = find_program("mount.nfs")
    if found is None:
        raise OSError(errno.ENOENT, "there is no mount.nfs: install nfs-common (Debian, Ubuntu) or nfs-utils")
    return found


def mount(export: str, point: Path) -> None:
    """Make one attempt to mount the export. Raises OSError, whose `strerror` says why."""
    command = [program(), export, str(point), "-o", _OPTIONS]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=MOUNT_SECONDS)
    except subprocess.TimeoutExpired:
        raise OSError(errno.ETIMEDOUT, f"its server didn't answer within {MOUNT_SECONDS:g} s") from None
    if done.returncode:
        raise OSError(errno.EIO, " ".join(done.stderr.decode(errors="replace").split()) or "mount.nfs failed")


def mount_options(point: str) -> dict[str, str]:
    """The options with which the kernel has mounted an export, such as the version on which it has agreed with the
    server. An option without a value has "". Raises OSError."""
    lines = (line.split(b" ") for line in _MOUNTS.read_bytes().splitlines())
    found = [fields[3].decode(errors="replace") for fields in lines if mountinfo.plain(fields[1]) == point]
    return {name: value for option in "".join(found[-1:]).split(",") for name, _, value in [option.partition("=")]}


def unmount(point: Path) -> None:
    """Raises OSError."""
    syscalls.unmount(str(point))
