"""Finds the containers that the service's own `docker run` or `podman run` has started on a volume's name.

Such a container doesn't use the service's path, so its mounts look like those of any unrelated container that names
the volume. But it outlives a client that is killed or loses its daemon, and the next turn would start a second writer
beside it. A client's container is the first container with the client's volume, image, arguments and name that the
engine has created since the client's process began.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import NamedTuple

from volstore.cli_common.output import complain
from volstore.linux.engines.containers import DOCKER, Container
from volstore.linux.process import cgroups, proc_stat
from volstore.run import images
from volstore.run.containers import ticks
from volstore.run.engines import Engines, Facts

_SOURCE = re.compile(r"(?:^| )(?:-[ditPq]*v[ =]?|--volume[ =]|--mount[ =](?:\S*,)?(?:src|source)=)([\w.-]+)")
_NAME = re.compile(r" --name[ =](\S+)")
_POLICY = re.compile(r" --restart[ =](always|unless-stopped|on-failure)")


class _Client(NamedTuple):
    """`began` is a date, because the engine gives the creation of a container as a date. `had_engine` says that the
    engine was running when the client was noted."""

    engine: str
    command: Sequence[str]
    volume: str
    began: float
    had_engine: bool


def _before_image(command: Sequence[str]) -> Sequence[str]:
    """Return the words of a `docker run` or `podman run` before the image, or none for any other command."""
    return command[: -len(rest)] if command and (rest := images.from_image_on(command)) else ()


def volume_named_in(command: Sequence[str], volumes: Collection[str]) -> str:
    """Return the first of the volumes that a `docker run` or `podman run` mounts by its name, or ""."""
    named = _SOURCE.findall(" ".join(_before_image(command)))
    return next((name for name in named if name in volumes), "")


def without_unsafe_policy(command: Sequence[str], volumes: Collection[str]) -> Sequence[str]:
    """Return the command, with the restart policy of a `docker run` or `podman run` turned off if it is unsafe.

    Without --name, each turn makes a further container, and the engine would bring the earlier ones back beside it.
    A container that names its volume would come back even on a standby, where the service's path is blocked.
    """
    before = _before_image(command)
    options = " ".join(before)
    if not _POLICY.search(options) or (_NAME.search(options) and not volume_named_in(command, volumes)):
        return command
    end = len(before) - (before[-1] == "--")
    return [*command[:end], "--restart=no", *command[end:]]


class Clients:
    """The clients of one turn, whose containers are added to `found`. A script's clients are looked for in `cgroup`."""

    def __init__(self, volumes: Collection[str], engines: Engines, cgroup: Path | None, found: list[Container]) -> None:
        self._volumes, self._engines, self._cgroup = volumes, engines, cgroup
        self._noted: set[tuple[int, int]] = set()
        self._unmatched: dict[int, _Client] = {}
        self._found = found
        self.named_volume = ""
        """The first volume that a client's container has got from volstore's driver, or ""."""
        self.may_be_restarted = False
        """Whether `docker restart` would end a client and bring its container back. A client with --rm stays."""

    @property
    def has_unmatched(self) -> bool:
        """Whether a client may have a container that hasn't been found yet."""
        return bool(self._unmatched)

    def note(self, pid: int, command: Sequence[str]) -> None:
        """Take note of a process of the service, if it is a client that names one of the volumes."""
        volume, life = volume_named_in(command, self._volumes), proc_stat.life_of(pid)
        if volume and life is not None and (pid, life.started) not in self._noted:
            self._noted.add((pid, life.started))
            began = time.time() - (ticks() + 1 - life.started) / os.sysconf("SC_CLK_TCK")
            engine = Path(command[0]).name
            self._unmatched[pid] = _Client(engine, command, volume, began, self._engines.is_there(engine))

    def search(self) -> None:
        """Take note of the clients that a script has started."""
        for pid in cgroups.members(self._cgroup) if self._cgroup else ():
            with contextlib.suppress(OSError):  # The process has ended.
                # Reading the command line of a process that waits for dead storage could hang, so its name comes first.
                if Path(f"/proc/{pid}/comm").read_bytes() in (b"docker\n", b"podman\n"):
                    self.note(pid, os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).split("\0")[:-1])

    async def match(self) -> None:
        """Ask the engine for the clients' containers. Raises OSError."""
        for pid, client in sorted(self._unmatched.items(), key=lambda item: item[1].began):
            has_ended = proc_stat.life_of(pid) is None
            can_have_made = client.had_engine or self._engines.is_there(client.engine)
            made = await self._container_of(client, has_ended=has_ended) if can_have_made else None
            if made or has_ended:
                del self._unmatched[pid]
            if made:
                self._found.append(made.container)
                self.may_be_restarted |= "--rm" not in client.command
                # The name may also be that of one of the engine's local volumes.
                if any(one.get("Driver") == "volstore" and one["Name"] == client.volume for one in made.mounts):
                    self.named_volume = self.named_volume or client.volume
                await self._remove_policy(made)

    async def _container_of(self, client: _Client, *, has_ended: bool) -> Facts | None:
        image, *arguments = images.from_image_on(client.command)
        name = _NAME.search(" ".join(_before_image(client.command)))
        listed = await self._engines.listed(client.engine, "--all", f"--filter=volume={client.volume}")
        for each in await self._engines.inspect(set(listed).difference(self._found)):
            if each.created < client.began or (each.status == "exited" and not has_ended):
                continue
            if images.repository(each.image) != images.repository(image) or (name and name[1] != each.name):
                continue
            if each.arguments == arguments or (
                not arguments and each.arguments == await self._engines.default_arguments(client.engine, each.image_id)
            ):
                return each
        return None

    async def _remove_policy(self, made: Facts) -> None:
        """Keep Docker from starting a container by itself, beside the container of a later turn. The blocked path can't
        do that for a container that names its volume."""
        is_named = any(mount.get("Driver") == "volstore" for mount in made.mounts)
        if is_named and made.container.engine == DOCKER and made.policy not in ("", "no"):
            try:
                await self._engines.ask(DOCKER, "update", "--restart=no", made.container.id)
            except OSError as error:
                complain(f"Warning: Docker may start the container {made.name} again beside the service: {error}")
