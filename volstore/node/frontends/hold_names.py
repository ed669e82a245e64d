"""Finds the names of those who hold volumes on this host, so that people read "container pg on db-a" everywhere.

An engine asks for a volume before its container runs, and doesn't say for which container. So the names are looked up
afterwards, beside the mount: nothing waits for them, and if the lookup fails, the holder stays "a container".
"""

from __future__ import annotations

import asyncio
import os
from collections import defaultdict
from pathlib import Path

import structlog

from volstore.common.tasks import wait_for
from volstore.common.volume_users import CONTAINER, FSTAB, SERVICE, User
from volstore.node.frontends.hold_store import RUN, Hold
from volstore.node.frontends.holds import Holds
from volstore.node.host import hold_starters, hold_stop
from volstore.node.host.hold_stop import Container
from volstore.node.reconcile.reconciler import Reconciler
from volstore.node.work import is_hold

PAUSE_SECONDS = 1.0
"""The time between two rounds. A container needs about so long to start after its volume is mounted."""
TRIES = 7
"""The rounds in which a hold's container is looked for, with growing pauses. A search reads all containers' mounts."""
_PARENT = 1
"""The position of the parent's ID after the process's name, in /proc/PID/stat."""

log = structlog.get_logger()


def user_of_process(kind: str, pid: int, path: str) -> User:
    """The user behind a hold of mount(8) or of `volstore run`."""
    return User(SERVICE, _unit_of(pid), path) if kind == RUN else User(FSTAB, path=path)


def _unit_of(pid: int) -> str:
    """The service that systemd has started as this process; "" if there is none. A command that somebody typed may run
    in the cgroup of sshd or cron, and nobody must be advised to stop those."""
    try:
        parent = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[_PARENT]
        if parent != b"1" or os.getsid(pid) != pid:
            return ""
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return ""
    groups = (group for line in hold_stop.cgroup_of(pid).splitlines() for group in line.split("/"))
    return next((group for group in groups if group.endswith(".service")), "")


class HoldNames:
    def __init__(self, reconciler: Reconciler, holds: Holds) -> None:
        self._reconciler = reconciler
        self._holds = holds
        self._named: dict[str, frozenset[Hold]] = {}
        """By allocation ID: the holds whose users have been passed on."""
        self._tries: dict[frozenset[Hold], int] = {}

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            await asyncio.sleep(PAUSE_SECONDS)
            self._holds.came_or_went.clear()
            await self.look()
            pause = PAUSE_SECONDS * 2 ** min(self._tries.values()) if self._tries else None
            await wait_for(self._holds.came_or_went, pause)

    async def look(self) -> None:
        """Name the users of each allocation whose holds have changed, or whose containers weren't all found yet."""
        by_allocation = defaultdict[str, set[Hold]](set)
        for hold in self._holds.every():
            if is_hold(hold.allocation_id):
                by_allocation[hold.allocation_id].add(hold)
        present = {allocation_id: frozenset(holds) for allocation_id, holds in by_allocation.items()}
        self._named = {key: holds for key, holds in self._named.items() if present.get(key) == holds}
        due = {allocation_id: holds for allocation_id, holds in present.items() if allocation_id not in self._named}
        targets = {hold.target for holds in due.values() for hold in holds if hold.key.kind == CONTAINER}
        containers = await self._containers_at(targets) if targets else {}
        tries, self._tries = self._tries, {}
        for allocation_id, holds in due.items():
            of_containers = [hold for hold in holds if hold.key.kind == CONTAINER]
            users = {user for hold in of_containers for user in containers.get(hold.target, ())}
            if len(users) < len(of_containers) and (tried := tries.get(holds, 0) + 1) < TRIES:
                self._tries[holds] = tried
                if not users:
                    continue  # Mostly the same container is starting again, so its name is better than none.
            else:
                self._named[allocation_id] = holds
            if of_containers and not users:
                users.add(User(CONTAINER))
            users |= {user_of_process(hold.key.kind, hold.owner.pid, hold.path) for hold in holds if hold.owner}
            self._holds.name_users(allocation_id, sorted(users))

    async def _containers_at(self, targets: set[str]) -> dict[str, list[User]]:
        try:
            found = await hold_stop.containers_by_target(self._reconciler.table(), self._reconciler.paths.base, targets)
        except OSError as error:
            log.warning("users_not_found", reason=str(error))
            return {}
        drivers = {hold_stop.container_behind(plugin.settings.socket) for plugin in self._reconciler.plugins.all()}
        users = {container: await _named(container) for container in set[Container]().union(*found.values()) - drivers}
        return {target: [users[it] for it in containers if it in users] for target, containers in found.items()}


async def _named(container: Container) -> User:
    try:
        name = await hold_starters.container_name(container)
    except hold_starters.NotAnswered as error:
        log.info("container_not_named", container=container.id[:12], reason=str(error))
        name = container.id[:12]  # The engines' commands take that, too.
    return User(CONTAINER, name, engine=container.engine)
