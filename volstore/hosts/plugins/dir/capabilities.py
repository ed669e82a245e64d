"""Turns CSI's VolumeCapability into the options of a bind mount.

Volume files are often written for other drivers, and name flags such as `discard` that a bind mount doesn't have.
Refusing those flags would make such volumes unusable, so the plugin ignores them with a warning.
"""

from typing import Any, NamedTuple

from volstore.hosts.csi.requests import Unsupported, checked_capability, mount_flags_in

_ATIME = frozenset(("noatime", "relatime"))
_FLAGS: dict[str, tuple[frozenset[str], frozenset[str]]] = {
    **{
        name: (frozenset((name,)), frozenset())
        for name in ("ro", "nosuid", "nodev", "noexec", "nosymfollow", "nodiratime")
    },
    **{name: (frozenset(), frozenset()) for name in ("defaults", "bind", "rw", "suid", "dev", "exec", "async")},
    "noatime": (frozenset(("noatime",)), _ATIME),
    "relatime": (frozenset(("relatime",)), _ATIME),
    "strictatime": (frozenset(), _ATIME),
}
"""For each flag that a bind mount can have: the options of mountinfo that the flag sets, and the options that it
replaces. No flag lifts a restriction of the folder's own mount, or of another flag."""


class Capability(NamedTuple):
    """`flags` are the known mount flags, in order, with "ro" if the access mode allows no writer. `ignored` has the
    positions of the flags that mean nothing to a bind mount, counted from 1."""

    block: bool
    flags: tuple[str, ...]
    ignored: tuple[int, ...] = ()

    def options(self, inherited: frozenset[str]) -> frozenset[str]:
        """The options for a bind mount whose source is mounted with the options `inherited`."""
        options = inherited - {"rw"}
        for flag in self.flags:
            sets, replaces = _FLAGS[flag]
            options = options - replaces | sets
        return options


def capability_of(stated: dict[str, Any] | None, *, read_only: bool = False) -> Capability:
    """A directory has the type of the file system that holds it, so `fs_type` is not read. Raises Refusal."""
    stated = checked_capability(stated)
    mode = stated["access_mode"]["mode"]
    if not isinstance(mode, str):
        raise Unsupported(f"access mode {mode} is unknown")
    flags = mount_flags_in(stated)
    ignored = tuple(number for number, flag in enumerate(flags, 1) if flag and flag not in _FLAGS)
    if read_only or mode.endswith("READER_ONLY"):
        flags.append("ro")
    return Capability("block" in stated, tuple(flag for flag in flags if flag in _FLAGS), ignored)
