"""The command starts only when no container on this host can write the service's volumes, now or by itself later.
Whatever writes them after that ends with the service.

The kernel says which containers have a volume. Only the engine knows those that it is still starting or would start
again, because they have no process. So its silence never counts as "no container".

Three kinds of containers are spared: those that only read, companions (decisions.py), and during a one-off job all that
name the volume and that the job's own `docker run` hasn't started.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
import time
import uuid
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from volstore.cli_common.output import complain
from volstore.linux.engines import containers
from volstore.linux.engines.compose import ONE_OFF_LABEL
from volstore.linux.engines.containers import DOCKER, PODMAN, Container, Running
from volstore.linux.process.workload import Children
from volstore.run import clients, decisions, images
from volstore.run.containers import ServiceContainers
from volstore.run.engines import Engines, Facts
from volstore.run.service import News, Service

PATIENT_SECONDS = 60.0
"""The turn fails if the engine hasn't answered for so long, or if containers keep coming back."""
_AGAIN_SECONDS = 0.5
_SOCKET = "/run/docker.sock"


class Barrier:
    def __init__(self, service: Service, news: News, children: Children) -> None:
        self._service, self._news = service, news
        self._engines = Engines(replace(service, user=None), news, children)  # The service's user may have no access.
        self._began, self._text = time.time(), clients.text_of(service)
        self._clients: dict[tuple[str, ...], Container | None] = {}
        """The command lines of the engines' clients in this turn, each with the container that it has started."""
        self._writers: dict[Container, Facts] = {}
        self._label = ""
        """The label of the container that the service's own `docker run` is about to start, until that is found."""

    @property
    def engines_named(self) -> set[str]:
        """The engines with which the command or its scripts start containers."""
        return clients.engines_in(self._text)

    def labelled(self, command: Sequence[str]) -> Sequence[str]:
        """Return the command. A service's `docker run` gets a label, because a slip may leave it without a volume."""
        if self._news.is_service and images.named_in(command):
            self._label = f"volstore.start={uuid.uuid4()}"
            command = clients.with_option(command, f"--label={self._label}")
        self._clients[tuple(command)] = None
        return command

    def _belongs(self, each: Facts, *, is_suspect: bool = False) -> bool:
        """Return whether a container that writes a volume, but not through the service's path, is the service's."""
        news = self._news
        for words, started in self._clients.items():
            if started is None and each.created >= self._began and clients.asks_for(words, each, self._service.paths):
                self._clients[words] = each.container
                break
        if each.container in self._clients.values() or not news.is_service:
            return each.container in self._clients.values()
        seen = [*news.own_images, *news.holders_images, *news.used]
        is_plain = news.own_images and not self._service.on_start
        named = news.own_images if is_plain else clients.images_in(self._text, seen)
        ids = (*news.holders_images.values(), *news.images.values(), *news.contents.values())
        known, is_in_doubt = {*map(images.bare_name, (*seen, *(named or ()))), *ids} - {""}, is_suspect or named is None
        return not decisions.is_companion(images.bare_name(each.image), each.image_id, known, is_in_doubt=is_in_doubt)

    async def find_named(
        self, own: ServiceContainers, cgroup: Path | None = None, suspects: Collection[Container] = ()
    ) -> None:
        """Add to `own` the service's containers that don't use its path, as those that name the volume. The command's
        clients are looked for in `cgroup`. `suspects` came just before a script's success. Raises OSError."""
        for words in clients.running_in(cgroup) - self._clients.keys():
            self._clients[words] = None
            self._text += "\n" + shlex.join(words)
        if self._label and self._engines.is_there(engine := self._engines.own):
            own.named.update(started := await self._engines.listed(engine, f"--filter=label={self._label}"))
            self._label = "" if started else self._label
        is_asked_for = any(clients.volume_named_in(words, self._service.paths) for words in self._clients)
        if not (
            is_asked_for or (self._news.is_service and (self.engines_named or self._news.holders_images or suspects))
        ):
            return
        found = {each.container for each in own.other_writers()}
        new = await self._engines.inspect(found - self._writers.keys())
        self._writers = {id: each for id, each in self._writers.items() if id in found}
        self._writers |= {each.container: each for each in new}
        for running in own.other_writers() if found else ():
            # A monitor that sees all of the host was never given the volume itself.
            if (each := self._writers.get(running.container)) is not None:
                is_given = not own.writable_points(running).isdisjoint(one["Destination"] for one in each.mounts)
                if is_given and self._belongs(each, is_suspect=each.container in suspects):
                    own.named.add(each.container)
                    await self._remove_policy(each)

    async def _remove_policy(self, each: Facts) -> None:
        """Keep the engine from starting a container by itself. Compose uses the containers of the service's project
        again instead of making further ones, so they keep their policy."""
        project, (engine, id) = self._news.project, each.container
        is_member = project.has(each.labels) if project else "compose" in self._text and ONE_OFF_LABEL in each.labels
        if each.policy in ("", "no") or (is_member and not each.is_one_off):
            return
        try:
            await self._engines.ask(engine, "update", "--restart=no", id)
        except OSError as error:
            if engine == DOCKER:
                raise
            complain(f"Warning: podman may start the container {each.name} beside the service: {error}")
        else:
            complain(f"volstore run: {engine} will no longer start the container {each.name} by itself")
        if each.status == "restarting":
            await self._engines.ask(engine, "stop", id)

    async def _listed(self) -> list[Container]:
        """Return the containers, running or not, that may have been given a volume. A Docker that doesn't run, or that
        this user may not use, isn't asked. podman has no daemon that would start anything for another program."""
        paths, engines, named = self._service.paths, self._engines, self.engines_named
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
        only once it has finished starting it. Raises OSError."""
        found, paths = await self._engines.inspect(await self._listed()), self._service.paths
        for each in found if self._news.is_service else ():
            is_idle = each.status != "running"  # `find_named` deals with those that run.
            if each.writes_path(paths) or (is_idle and each.writes_name(paths) and self._belongs(each)):
                await self._remove_policy(each)

    async def clear(self, own: ServiceContainers, spared: Collection[Container] | None = None) -> str:
        """Stop the containers that can write a volume, and return why the command must not start, or "".

        At the end of a maintenance, the service's Compose project stays, and so do the containers in `spared`.
        """
        service, news, loop = self._service, self._news, asyncio.get_running_loop()
        self._text, self._clients = clients.text_of(service), {}
        self._label = ""
        deadline, why = loop.time() + PATIENT_SECONDS, ""
        if DOCKER in self.engines_named and containers.docker_daemon() is None and os.access(_SOCKET, os.W_OK):
            with contextlib.suppress(OSError):  # The command would wake Docker, which then applies restart policies.
                await self._engines.run([DOCKER, "version"])
        while not why or loop.time() < deadline:
            telling = loop.call_later(2, news.say, "waits for the engine to say which containers can write the volume")
            try:
                await self.disarm()
                await self.find_named(own)
                members = await self._engines.members(news.project) if news.project and spared is not None else ()
                staying = {*(spared or ()), *(each.container for each in members)}
                found = [each for each in own.in_the_way() if each.container not in staying]
                names = await self._disarm_running(found)
            except OSError as error:  # A question also fails if a container is removed at that moment.
                news.say(f"waits for the engine: {(why := str(error))}")
                await asyncio.sleep(_AGAIN_SECONDS)
                continue
            finally:
                telling.cancel()
            if not found:
                self._began = time.time()
                return ""
            for each in found:
                why = f"the container {names.get(each.container, each)} is in the way"
                news.say(f"{why} of the command, and is stopped")
            await own.stop(found, max(service.stop_seconds, PATIENT_SECONDS))
            await own.kill([each for each in found if each.lives])
        return f"another container may write its volume: {why}"
