"""Who uses a volume on a host, as its owner knows them: a container, a service, or a mount at a path.

Claims belong to allocations, which mean nothing to somebody without a scheduler. So a node agent lists the users in
each allocation that it makes, under USED_BY. Servers store an allocation as it was reported, also older servers. The
list is only shown to people: no rule may depend on it, as it can lag behind the host.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from volstore.common.text import shortened

USED_BY = "UsedBy"
HOLD_SUFFIX = "-00000000401d"
"""The end of the ID of each allocation that a node's holds share."""
MOUNT_JOB = "mount"
"""The job of a node agent's allocations unless the user names another, and the name of their only task."""

CONTAINER, SERVICE, FSTAB, MOUNT = "container", "service", "fstab", "mount"
"""The kinds of users: a container, a `volstore run`, a mount by mount(8), and a `volstore mount`."""
UNKNOWN = "unknown"
"""The kind of a user about which an older node agent has said nothing."""
MOST_USERS = 5
"""The most users that are reported for one allocation."""
_LONGEST_NAME = 128
_LONGEST_PATH = 1024
_NAMED = 3
_ENGINES = ("docker", "podman")
_PLAIN_NAME = re.compile(r"\w[\w.@:\\-]{0,126}", re.ASCII)


class User(NamedTuple):
    """`name` is that of a container, or a service's systemd unit; "" if it isn't known. `path` is where the volume is
    mounted on the host; "" if the user has no path of its own. `engine` is a container's: docker or podman."""

    kind: str
    name: str = ""
    path: str = ""
    engine: str = ""

    def __str__(self) -> str:
        if self.kind == CONTAINER:
            return f"container {self.name}" if self.name else "a container"
        if self.kind == SERVICE and self.name:
            return f"service {self.name.removesuffix('.service')}"
        if self.kind == SERVICE:
            return f"volstore run at {self.path}" if self.path else "volstore run"
        if self.kind in (FSTAB, MOUNT):
            return f"mount {self.path}" if self.path else "a mount"
        return "a container, service or mount"

    def reported(self) -> dict[str, str]:
        return {"Kind": self.kind, "Name": self.name, "Path": self.path, "Engine": self.engine}

    def ending(self) -> str:
        """The command that ends this use on its host; "" if none is known. People paste it, so it is quoted, and a name
        that could be taken for an option, or was shortened, gives none."""
        has_name, has_path = _PLAIN_NAME.fullmatch(self.name), self.path[:1] == "/" and len(self.path) < _LONGEST_PATH
        if self.kind == CONTAINER and has_name and self.engine:
            return shlex.join([self.engine, "stop", self.name])
        if self.kind == SERVICE and has_name:
            return shlex.join(["systemctl", "stop", self.name])
        if self.kind in (FSTAB, MOUNT) and has_path:
            return f"{'umount' if self.kind == FSTAB else 'volstore unmount'} {shlex.quote(self.path)}"
        return ""


def reported_users(stub: Mapping[str, Any]) -> list[User]:
    """The users that an allocation lists. Any scheduler may send any JSON under this name, so all else is left out."""
    listed, users = stub.get(USED_BY), []
    for entry in listed[:MOST_USERS] if isinstance(listed, list) else ():
        match entry:
            case {"Kind": str(kind), "Name": str(name), "Path": str(path)}:
                kind = kind if kind in (CONTAINER, SERVICE, FSTAB, MOUNT) else UNKNOWN
                engine = entry["Engine"] if entry.get("Engine") in _ENGINES else ""
                users.append(User(kind, shortened(name, _LONGEST_NAME), shortened(path, _LONGEST_PATH), engine))
    return users


def users_of(allocation_id: str, job_id: str, stub: Mapping[str, Any] | None) -> list[User]:
    """The users behind an allocation, whose `stub` is None if it is forgotten. Empty if a scheduler made it."""
    if stub is not None and (users := reported_users(stub)):
        return users
    if allocation_id.endswith(HOLD_SUFFIX):
        return [User(UNKNOWN)]
    if stub is None:
        return [User(MOUNT)] if job_id == MOUNT_JOB else []
    match stub.get("Job"):
        case {"TaskGroups": [{"Tasks": [{"Name": "mount", "VolumeMounts": [{"Destination": str(path)}]}]}]}:
            return [User(MOUNT, path=shortened(path, _LONGEST_PATH))]
    return []


def listed(words: Sequence[str], total: int = 0) -> str:
    """`a, b, c and 2 more`. `total`: their number, if `words` are only the first of them."""
    more = max(total, len(words)) - len(words[:_NAMED])
    return ", ".join(words[:_NAMED]) + (f" and {more} more" if more else "")


def users_in_words(users: Sequence[User]) -> str:
    return listed([str(user) for user in users])
