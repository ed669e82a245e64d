"""Reads CSI's VolumeCapability: the plugin delivers what it asks for, or refuses."""

from __future__ import annotations

from typing import Any, NamedTuple

from volstore.csi.dir_plugin.serving import Refusal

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
"""The flags that a bind mount can have: the options of mountinfo that each sets, and those that it replaces. None lifts
a restriction of the directory's own mount, or of another flag."""


class Capability(NamedTuple):
    """`flags`: known mount flags, in order; "ro" is among them if the access mode allows no writer."""

    block: bool
    flags: tuple[str, ...]

    def options(self, inherited: frozenset[str]) -> frozenset[str]:
        """The options of a bind mount of something that has the `inherited` ones."""
        options = inherited - {"rw"}
        for flag in self.flags:
            sets, replaces = _FLAGS[flag]
            options = options - replaces | sets
        return options


class Unsupported(Refusal):
    """The capability is well-formed, but the plugin can't deliver it."""

    def __init__(self, text: str) -> None:
        super().__init__("INVALID_ARGUMENT", text)


def capability_of(stated: dict[str, Any] | None, *, read_only: bool = False) -> Capability:
    """A directory has the type of the file system that holds it, so `fs_type` is not read. Raises Refusal."""
    if stated is None:
        raise Refusal("INVALID_ARGUMENT", "volume_capability is missing")
    if ("block" in stated) == ("mount" in stated):
        raise Refusal("INVALID_ARGUMENT", "a capability has either block or mount")
    mode = stated.get("access_mode", {}).get("mode", "UNKNOWN")
    if mode == "UNKNOWN":
        raise Refusal("INVALID_ARGUMENT", "a capability's access_mode is missing")
    if not isinstance(mode, str):
        raise Unsupported(f"access mode {mode} is unknown")
    flags = [flag.strip() for listed in stated.get("mount", {}).get("mount_flags", ()) for flag in listed.split(",")]
    for number, flag in enumerate(flags, 1):
        if flag and flag not in _FLAGS:  # It isn't shown: a flag may hold a password.
            raise Unsupported(f"mount flag {number} is none that a directory can have: {', '.join(sorted(_FLAGS))}")
    if read_only or mode.endswith("READER_ONLY"):
        flags.append("ro")
    return Capability("block" in stated, tuple(filter(None, flags)))
