"""The capabilities that the plugin delivers, and how it makes, checks, mounts and grows each file system."""

import re
import struct
from pathlib import Path
from typing import Any, NamedTuple

from volstore.hosts.csi.requests import Unsupported, checked_capability, mount_flags_in
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs
from volstore.hosts.plugins.lvm.group import BLOCK

EXT4, XFS = "ext4", "xfs"
SMALLEST = {EXT4: 8 * 2**20, XFS: 300 * 2**20, BLOCK: 1}
"""The least bytes of each content. A smaller ext4 gets no journal, and mkfs.xfs refuses a smaller device."""
_OTHER_MOUNTS = frozenset(("bind", "rbind", "move", "remount", "loop", "offset", "sizelimit", "helper", "uhelper"))
_OTHER_DEVICES = frozenset(("journal_dev", "journal_path", "logdev", "rtdev"))
"""The flags of these two sets would mount something other than the volume, or write to another device."""
_MENDED = (0, 1, 2, 3)
"""The exit codes of e2fsck after which a file system that isn't mounted can be mounted."""
_ERRORS_LEFT = 4
"""This bit of e2fsck's exit code says that somebody must repair the file system by hand."""

# Any host may format a volume, and every other host must be able to check and mount it. So the features are named here,
# and don't depend on the defaults of the host that happens to format the volume. All of them work with Linux 5.3,
# except that xfs needs 5.10 for `bigtime`, without which its timestamps would end in 2038.
_EXT4_FEATURES = (
    "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,huge_file,"
    "dir_nlink,extra_isize,metadata_csum"
)
_XFS_FEATURES = (
    ((4, 9), "-m", "crc=1,finobt=1,reflink=1,rmapbt=0"),
    ((4, 9), "-i", "sparse=1"),
    ((5, 10), "-m", "bigtime=1,inobtcount=0"),
    ((5, 19), "-i", "nrext64=0"),
    ((6, 10), "-i", "exchange=0"),
    ((6, 10), "-n", "parent=0"),
    ((6, 13), "-m", "metadir=0"),
)
"""Each option has the first version of mkfs.xfs that knows it. Older versions refuse it, and lack the feature."""


class Capability(NamedTuple):
    """`content` is a file system's type, BLOCK, or "" for any file system."""

    content: str
    flags: tuple[str, ...]
    read_only: bool

    def check(self, name: str, content: str) -> None:
        """Raises Refusal if the volume has another content. A volume is formatted only when it is made, so that no
        mistake in a later mount can format its data away."""
        if content != (self.content or content) or (content == BLOCK) != (self.content == BLOCK):
            has = "a block volume" if content == BLOCK else f"a volume with {content}"
            raise Unsupported(f"{name} is {has}, and can't be used as {self.content or 'a file system'}")


def capability_of(stated: dict[str, Any] | None) -> Capability:
    """Raises Refusal."""
    stated = checked_capability(stated)
    mode = str(stated["access_mode"]["mode"])
    if not mode.startswith("SINGLE_NODE_"):
        raise Unsupported(f"a logical volume is active on one host at a time, so it can't have the access mode {mode}")
    mount = stated.get("mount", {})
    if mount.get("fs_type", "") not in ("", EXT4, XFS):
        raise Unsupported(f"the file system is {EXT4} or {XFS}, not {mount['fs_type']}")
    flags = tuple(filter(None, mount_flags_in(stated)))
    for name in (flag.partition("=")[0] for flag in flags):
        if name in _OTHER_MOUNTS | _OTHER_DEVICES or name.lower().startswith(("x-mount.", "verity.")):
            raise Unsupported(f"the mount flag {name} would reach beyond the volume")
    content = BLOCK if "block" in stated else mount.get("fs_type", "")
    return Capability(content, flags, mode.endswith("READER_ONLY") or "ro" in flags)


async def make(device: Path, content: str, lock: int) -> None:
    """Format a new volume. Nothing is discarded, because some storage shows old data in blocks that were discarded."""
    if content == EXT4:
        # Without -T, a volume that begins small would keep blocks of 1 KiB however far it grows.
        layout = ("-T", "default", "-b", "4096", "-I", "256", "-O", _EXT4_FEATURES)
        options = ("-q", "-F", "-m", "0", "-e", "remount-ro", "-E", "nodiscard")
        await programs.run("mkfs.ext4", *layout, *options, str(device), lock=lock)
    elif content == XFS:
        version = tuple(map(int, re.findall(r"\d+", await programs.run("mkfs.xfs", "-V"))))
        features = [word for first, flag, text in _XFS_FEATURES if version >= first for word in (flag, text)]
        await programs.run("mkfs.xfs", "-q", "-f", "-K", *features, str(device), lock=lock)


async def mount(device: Path, content: str, point: Path, capability: Capability, lock: int, repair: str = "") -> None:
    """Check the file system as a boot would, and mount it. `repair` tells the user how to run e2fsck by hand."""
    if content == EXT4:
        try:
            await programs.run("e2fsck", "-p", str(device), lock=lock, good=_MENDED)
        except programs.ProgramFailed as failure:
            if not (repair and failure.exit_code > 0 and failure.exit_code & _ERRORS_LEFT):
                raise
            # The cure comes first, because health shortens a long text.
            cure = f"ext4 needs a repair: stop all that wants the volume, and then run on this host {repair}"
            raise Refusal(failure.code, f"{cure}. {failure.text}") from None
    # A clone has its source's UUID, for which XFS would refuse the second mount.
    flags = [*capability.flags, "ro" if capability.read_only else "rw", *(["nouuid"] if content == XFS else [])]
    await programs.run("mount", "-t", content, "-o", ",".join(flags), str(device), str(point), lock=lock)


def size_on(device: Path, content: str) -> int:
    """Return the file system's bytes by its superblock. Raises OSError, and may hang with the device."""
    with device.open("rb") as opened:
        start = opened.read(2048)
    if content == XFS:
        block_size, blocks = struct.unpack_from(">IQ", start, 4)
        return int(block_size * blocks)
    low, shift, high = (int.from_bytes(start[1024 + at : 1028 + at], "little") for at in (0x4, 0x18, 0x150))
    return (high << 32 | low) * 1024 << shift


async def grow(device: Path, content: str, point: str, lock: int) -> None:
    """Let a file system that is mounted for writing at `point` fill its device."""
    if content == EXT4:
        await programs.run("resize2fs", str(device), lock=lock)
    elif content == XFS:
        await programs.run("xfs_growfs", "-d", point, lock=lock)
