"""The command starts only when no container on this host can write the service's volumes, now or by itself later.
Whatever writes them after that ends with the service.

The kernel says which containers have a volume. Only the engine knows those that it is still starting or would start
again, because they have no process. So its silence never counts as "no container".

Three kinds of containers are spared: those that only read, companions (members.py), and during a one-off job all that
name the volume and that the job's own `docker run` hasn't started.
"""

import asyncio
import contextlib
import os
import re
import uuid
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from volstore.hosts.run.containers import clients, taken_name
from volstore.hosts.run.containers.engines import Engines
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.containers.members import Members
from volstore.hosts.run.containers.running import ServiceContainers
from volstore.hosts.run.service import News, Service
from volstore.linux.engines import containers
from volstore.linux.engines.compose import ONE_OFF_LABEL
from volstore.linux.engines.containers import DOCKER, PODMAN, Container, Running
from volstore.linux.process.workload import Children
from volstore.protocol.work import MOST_LEFT_BEHIND
from volstore.terminal.output import Failed, complain

PATIENT_SECONDS = 60.0
"""The turn fails if the engine hasn't answered for so long, or if containers keep coming back."""
_AGAIN_SECONDS = 0.5
_SOCKET = "/run/docker.sock"
_NEVER_STARTED = ("dead", "removing")
"""An engine never starts a container in such a state again, and refuses to change its policy."""
_BESIDE_COPY = (
    "Error: the container {name} has this job's image, and can write the volume. Run `{engine} stop {name}`, or let "
    "the job mount the volume read-only. If a unit's script runs this as a service, write exec before volstore run"
)


class Barrier:
    """The barrier of one turn, or of the wait before it."""

    def __init__(self, service: Service, news: News, children: Children) -> None:
        self._service, self._news = service, news
        self._engines = Engines(replace(service, user=None), news, children)  # The service's user may have no access.
        self._users_engines = Engines(service, news, children)  # A user's podman has containers of its own.
        self.members = Members(service, news)
        self.is_clear = False
        """Whether `clear` has found no other writer, and neither the command nor the owner has been at work since."""
        self._writers: dict[Container, Facts] = {}
        self._name = ""
        """The name that is free for the container of the service's own `docker run`."""
        self._label = ""
        """The label of that container, from its start until it is found."""

    def admit_owner(self) -> None:
        """Note that the owner may start any container from now on, as in a maintenance."""
        self.is_clear = False

    def admit(self, command: Sequence[str]) -> Sequence[str]:
        """Return the command as it must be started now. A service's `docker run` gets a label, because a slip may leave
        its container without a volume."""
        self.is_clear = False
        if self.members.is_labelled:
            self._label = f"{taken_name.START_LABEL}={uuid.uuid4()}"
            options = [f"--label={self._label}", *["--cgroups=enabled"] * clients.detaches_in_own_cgroup(command)]
            options += [f"--name={self._name}"] if self._name not in ("", clients.name_in(command)) else []
            command = clients.with_option(command, *options, *clients.host_name_options(command, self._service.volume))
        self.members.note_clients([tuple(command)] if clients.before_image(command) else [])
        return command

    async def find_named(
        self, own: ServiceContainers, cgroup: Path | None = None, suspects: Collection[Container] = ()
    ) -> None:
        """Find the containers that must end with the service although they don't use its path, as those that name the
        volume. The command's clients are looked for in `cgroup`. `suspects` came just before a script's success.
        Raises OSError."""
        members, news = self.members, self._news
        members.note_clients(clients.running_in(cgroup))
        if self._label and self._engines.is_there(engine := self._engines.own):
            started = await self._users_engines.listed(engine, f"--filter=label={self._label}")
            members.named.update(started)
            members.own.update(started)
            self._label = "" if started else self._label
        may_have_some = news.is_service and (members.engines_named or news.record.holders_images or suspects)
        if not (members.is_volume_asked_for or may_have_some):
            return
        found = {each.container for each in own.other_writers()}
        new = await self._engines.inspect(found - self._writers.keys())
        self._writers = {id: each for id, each in self._writers.items() if id in found}
        self._writers |= {each.container: each for each in new}
        for running in own.other_writers() if found else ():
            # A monitor that sees all of the host was never given the volume itself.
            if (each := self._writers.get(running.container)) is not None:
                is_given = not own.writable_points(running).isdisjoint(one["Destination"] for one in each.mounts)
                if is_given and not members.is_companion(each, is_suspect=each.container in suspects):
                    members.named.add(each.container)
                    await self._remove_policy(each)

    async def _remove_policy(self, each: Facts) -> None:
        """Keep the engine from starting a container by itself. Compose uses the containers of the service's project
        again instead of making further ones, so they keep their policy."""
        news, (engine, id) = self._news, each.container
        may_be_member = "compose" in self.members.text and ONE_OFF_LABEL in each.labels
        is_member = news.project.has(each.labels) if news.project else may_be_member
        if each.policy in ("", "no") or each.status in _NEVER_STARTED or (is_member and not each.is_one_off):
            return
        try:
            await self._engines.ask(engine, "update", "--restart=no", id)
        except OSError as error:
            if engine == DOCKER:
                raise
            complain(f"Warning: podman may start the container {each.name} beside the service: {error}")
        else:
            complain(f"volstore run: {engine} will no longer start the container {each.name} by itself")
            if each.container not in self.members.own and self.members.has_other_image(each):
                news.disarmed = [*news.disarmed, each.name][-MOST_LEFT_BEHIND:]
                news.wake()
        if each.status == "restarting":
            await self._engines.ask(engine, "stop", id)

    async def _listed(self) -> list[Container]:
        """Return the containers, running or not, that may have been given a volume. A Docker that doesn't run, or that
        this user may not use, isn't asked. podman has no daemon that would start anything for another program."""
        paths, engines, named = self._service.paths, self._engines, self.members.engines_named
        found = await engines.listed(PODMAN, "--all") if PODMAN in named and engines.is_there(PODMAN) else []
        is_local = containers.docker_daemon() is not None and os.access(_SOCKET, os.W_OK)
        if engines.is_there(DOCKER) and (is_local or (DOCKER in named and "DOCKER_HOST" in os.environ)):
            text = await engines.ask(DOCKER, "ps", "--all", "--no-trunc", "--format={{.ID}},{{.Mounts}}")
            for id, mounts in re.findall(r"^([0-9a-f]{64}),(.*)", text, re.MULTILINE):
                if any(name in mounts.split(",") or (path and path in mounts) for name, path in paths.items()):
                    found.append(Container(DOCKER, id))
        return found

    async def _disarm_running(self, found: Sequence[Running]) -> dict[Container, str]:
        """Take the policies from containers that the kernel has shown to be writers, for example through a link, and
        return their names. Without its engine, a container is stopped by signals. Raises OSError."""
        asked = [each.container for each in found if self._engines.is_there(each.container.engine)]
        known = await self._engines.inspect(asked) if self._news.is_service else []
        for each in known:
            await self._remove_policy(each)
        return {each.container: each.name for each in known}

    async def disarm(self) -> None:
        """Take the restart policy from the containers that would write a volume. Docker answers about a container
        only once it has finished starting it. Raises OSError, and Failed if a job would write beside its own image."""
        found, paths = await self._engines.inspect(await self._listed()), self._service.paths
        for each in () if self._news.is_service or clients.only_reads(self.members.text, paths) else found:
            if each.is_alive and each.writes_name(paths) and self.members.has_declared_image(each):
                raise Failed(_BESIDE_COPY.format(name=each.name, engine=each.container.engine))
        for each in found if self._news.is_service else ():
            is_idle = each.status != "running"  # `find_named` deals with those that run.
            if each.writes_path(paths) or (is_idle and each.writes_name(paths) and not self.members.is_companion(each)):
                await self._remove_policy(each)

    async def rehearse(self) -> str:
        """Ask the questions of `clear` without acting, and return what would keep the command from starting, or "".
        Raises OSError."""
        found, paths = await self._engines.inspect(await self._listed()), self._service.paths
        if not (name := self._name_to_free()) or not (bearer := await taken_name.bearer_of(self._users_engines, name)):
            return ""
        if any(one.container == bearer and (one.writes_path(paths) or one.writes_name(paths)) for one in found):
            return ""  # The barrier stops that container.
        return f"another running container has the name {name}; stop or rename that container"

    def _name_to_free(self) -> str:
        can_ask = self.members.is_labelled and self._engines.is_there(self._engines.own)
        return clients.name_in(self._service.command) if can_ask else ""

    async def clear(self, own: ServiceContainers, spared: Collection[Container] | None = None) -> str:
        """Stop the containers that can write a volume, and free the name of the command's container. Returns why the
        command must not start, or "".

        At the end of a maintenance, the service's Compose project stays, and so do the containers in `spared`.
        """
        service, news, loop = self._service, self._news, asyncio.get_running_loop()
        self.is_clear, self._label, members = False, "", self.members
        members.begin()
        deadline, why = loop.time() + PATIENT_SECONDS, ""
        if DOCKER in members.engines_named and containers.docker_daemon() is None and os.access(_SOCKET, os.W_OK):
            with contextlib.suppress(OSError):  # The command would wake Docker, which then applies restart policies.
                await self._engines.run([DOCKER, "version"])
        while not why or loop.time() < deadline:
            telling = loop.call_later(2, news.say, "waits for the engine to say which containers can write the volume")
            try:
                await self.disarm()
                await self.find_named(own)
                parts = await self._engines.members(news.project) if news.project and spared is not None else ()
                staying = {*(spared or ()), *(each.container for each in parts)}
                found = [each for each in own.in_the_way() if each.container not in staying]
                called = await self._disarm_running(found)
                if not found and self._name_to_free():
                    self._name = await taken_name.free_name(self._users_engines, service.command)
            except OSError as error:  # A question also fails if a container is removed at that moment.
                news.say(f"waits for the engine: {(why := str(error))}")
                await asyncio.sleep(_AGAIN_SECONDS)
                continue
            finally:
                telling.cancel()
            if not found:
                members.begin()
                self.is_clear = True
                return ""
            for each in found:
                why = f"the container {called.get(each.container, each)} is in the way"
                news.say(f"{why} of the command, and is stopped")
            await own.stop(found, max(service.stop_seconds, PATIENT_SECONDS))
            await own.kill([each for each in found if each.lives])
        return f"another container may write its volume: {why}"
