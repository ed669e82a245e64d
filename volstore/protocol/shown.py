"""The words and cures that both sides show. The state machine doesn't import this module, so they may change."""

import re
import shlex
from collections.abc import Sequence

from volstore.protocol.volume_users import BACKUP_USER, CONTAINER, FSTAB, LONGEST_PATH, MOUNT, SERVICE, User, listed

PLACES_CURE = (
    "The next install offers to copy the present data of these places, so leave the containers as they are. "
    "If the service needs nothing of a place after a move, mount it read-only (:ro), bind a folder below "
    "/var/cache or /var/log, or put a tmpfs there with `--tmpfs PATH`. In a Compose file, write `tmpfs: [PATH]`, and "
    "run `docker compose rm -f PART` on each host while the service is stopped, because Compose would put the earlier "
    "container's volume in place of the tmpfs. "
    'See "What install refuses" in docs/guides/services.md.'
)
_NODE_ID = r"\([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}, (up|down|agent stopped)\)"
_PLAIN_NAME = re.compile(r"\w[\w.@:\\-]{0,126}", re.ASCII)


def without_node_ids(text: str) -> str:
    """The servers' texts give the ID and the state of a node after its name. Leave only the state."""
    return re.sub(_NODE_ID, r"(\1)", text)


def user_in_words(user: User) -> str:
    if user.kind == CONTAINER:
        return f"container {user.name}" if user.name else "a container"
    if user.kind == SERVICE and user.name:
        return f"service {user.name.removesuffix('.service')}"
    if user.kind == SERVICE:
        return f"volstore run at {user.path}" if user.path else "volstore run"
    if user.kind in (FSTAB, MOUNT):
        return f"mount {user.path}" if user.path else "a mount"
    return "a backup" if user == BACKUP_USER else "a container, service or mount"


def ending_command(user: User) -> str:
    """Return the command that ends this use on its host, or "" if no command is known.

    People paste the command into a shell, so it is quoted. There is no command for a name that was shortened, or
    that could be taken for an option.
    """
    has_name, has_path = _PLAIN_NAME.fullmatch(user.name), user.path[:1] == "/" and len(user.path) < LONGEST_PATH
    if user.kind == CONTAINER and has_name and user.engine:
        return shlex.join([user.engine, "stop", user.name])
    if user.kind == SERVICE and has_name:
        return shlex.join(["systemctl", "stop", user.name])
    if user.kind in (FSTAB, MOUNT) and has_path:
        return f"{'umount' if user.kind == FSTAB else 'volstore unmount'} {shlex.quote(user.path)}"
    return ""


def users_in_words(users: Sequence[User]) -> str:
    return listed([user_in_words(user) for user in users])
