"""Asks Docker, podman and Compose about the service's containers and images, as the service's user.

An engine may be down or hang, and each question raises OSError then.
"""

import hashlib
import json
import os
import re
import shutil
import time
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from volstore.hosts.run.containers.inspection import Facts, facts_in
from volstore.hosts.run.containers.plans import Plan, plan_of
from volstore.hosts.run.service import News, Service
from volstore.linux.engines import containers
from volstore.linux.engines.compose import PROJECT_LABEL, Project
from volstore.linux.engines.containers import DOCKER, PODMAN, Container
from volstore.linux.process.workload import Children, ExitError
from volstore.terminal.output import complain

ASK_SECONDS = 20.0
_COMPOSE_OPTIONS = {"--file": "config_files", "--env-file": "environment_file", "--project-directory": "working_dir"}
"""For each option that chooses a project, the end of the label in which Compose notes the option's value."""


def json_in(text: str) -> Any:
    """Return the JSON value in a program's output, which may also have lines with warnings. Raises ValueError."""
    start = re.search(r"(?:^|(?<=^\x1b\[0m))[\[{]", text, re.MULTILINE)  # `podman compose` underlines its notice.
    return json.JSONDecoder().raw_decode(text, start.start() if start else 0)[0]


class Engines:
    """`own` is the engine that the command line names, or "" if it names none."""

    def __init__(self, service: Service, news: News, children: Children) -> None:
        self._service, self._news, self._children = service, news, children
        named = re.search(r"(?:^|[\s/;&(])(docker|podman)(?:-compose)?\s", " ".join(service.command))
        self.own = named[1] if named else ""

    def is_there(self, engine: str) -> bool:
        """Return whether an engine may be asked. Asking would start a Docker that somebody has stopped."""
        is_elsewhere = engine != DOCKER or "DOCKER_HOST" in os.environ
        return shutil.which(engine) is not None and (is_elsewhere or containers.docker_daemon() is not None)

    def present(self) -> list[str]:
        """Return the engines that the service may use, and that may be asked."""
        return list(filter(self.is_there, [self.own] if self.own else [DOCKER, PODMAN]))

    async def run(self, command: Sequence[str], seconds: float = ASK_SECONDS) -> str:
        variables, user = self._service.variables(), self._service.user
        return await self._children.output_of(command, seconds, variables=variables, user=user)

    async def ask(self, engine: str, *words: str, seconds: float = ASK_SECONDS) -> str:
        if not self.is_there(engine):
            raise OSError(f"{engine} doesn't run")
        return await self.run([engine, *words], seconds)

    async def inspect(self, some: Collection[Container]) -> list[Facts]:
        """Describe containers, oldest first. Those that are gone or wrecked are left out."""
        found = []
        for engine in {each.engine for each in some}:
            found += await self._inspect(engine, [each for each in some if each.engine == engine])
        for number, each in enumerate(found):
            found[number] = each._replace(image_id=await self._common_id(each.container.engine, each.image_id))
        return sorted(found, key=lambda each: each.created)

    async def _inspect(self, engine: str, some: Sequence[Container]) -> list[Facts]:
        """A crash can leave a *wreck*: a stopped container that has lost its files, so that its engine can neither
        describe nor start it. The engine's refusal is an answer about such a container, but its silence isn't."""
        try:
            text = await self.ask(engine, "container", "inspect", *(each.id for each in some))
        except ExitError:
            if middle := len(some) // 2:
                return [*await self._inspect(engine, some[:middle]), *await self._inspect(engine, some[middle:])]
            if any(each.container == some[0] for each in containers.every()) or some[0] in await self.listed(engine):
                raise
            if some[0] not in self._news.wrecks and some[0] in await self.listed(engine, "--all"):
                self._news.wrecks.add(some[0])
                complain(f"Warning: the container {some[0].id[:12]} is damaged: remove it with {engine} rm")
            return []
        try:
            return [facts_in(engine, shown) for shown in json_in(text)]
        except (ValueError, LookupError, TypeError) as error:
            raise OSError(f"the output of {engine} inspect can't be read: {error!r}") from None

    async def clean_up(self, some: Collection[Container]) -> None:
        """Let podman release the volumes and ports of those containers that have ended. podman has no daemon, and does
        that in a process of the command, which may have been killed with the command. A container with a restart policy
        is left out, because podman would start it again."""
        if any(each.engine == PODMAN for each in some):
            found = await self.inspect([each for each in await self.listed(PODMAN, "--all") if each in some])
            if ended := [each.container.id for each in found if not each.is_alive and each.policy in ("", "no")]:
                await self.ask(PODMAN, "container", "cleanup", *ended)

    async def has_ended_well(self, container: Container, since: float) -> bool:
        """Return whether each of a container's ends since a date is known to have had the exit code 0. After a restart,
        only Docker's recent events still have that code."""
        filters = f"--filter=container={container.id}", "--filter=event=die"
        times = f"--since={since:.3f}", f"--until={time.time():.3f}"
        text = await self.ask(DOCKER, "events", *filters, *times) if container.engine == DOCKER else ""
        return set(re.findall(r"[( ]exitCode=(\d+)", text)) == {"0"}

    async def has_files(self, *folders: str) -> bool | None:
        """Return whether there is anything but folders in these folders, or None if this user can't find that out."""
        try:
            search = ["find", "-H", *folders, "!", "-type", "d", "-print", "-quit"]
            return bool(await self._children.output_of(search, ASK_SECONDS))
        except OSError:
            return None

    async def listed(self, engine: str, *options: str) -> list[Container]:
        """Return the containers that `ps` lists with these options."""
        text = await self.ask(engine, "ps", "--quiet", "--no-trunc", *options)
        return [Container(engine, id) for id in re.findall(r"^[0-9a-f]{64}$", text, re.MULTILINE)]

    async def members(self, project: Project, *options: str) -> list[Facts]:
        """Return the project's containers that `ps` lists with these options, oldest first, without the one-offs."""
        listed, label = [], f"--filter=label={PROJECT_LABEL}={project.name}"
        for engine in self.present() or [self.own or DOCKER]:
            listed += await self.listed(engine, label, *options)
        return [each for each in await self.inspect(listed) if project.has(each.labels) and not each.is_one_off]

    async def image_ids(self, engine: str, names: Sequence[str]) -> dict[str, str]:
        """Return the IDs of those of the images that the engine has."""
        try:
            text = await self.ask(engine, "image", "inspect", "--format={{.Id}}", "--", *names) if names else ""
        except OSError:
            await self.ask(engine, "version")  # If the engine answers, one of the images is missing.
            singles = [await self.image_ids(engine, [name]) for name in names if len(names) > 1]
            return {name: id for single in singles for name, id in single.items()}
        ids = re.findall(r"^(?:sha256:)?([0-9a-f]{64})$", text, re.MULTILINE)
        return {name: await self._common_id(engine, id) for name, id in zip(names, ids, strict=False)}

    async def _common_id(self, engine: str, id: str) -> str:
        """Return the ID under which all hosts report an image. One of Docker's image stores names an image by its
        manifest, and the other by its configuration, but both show the same content."""
        news = self._news
        if id not in news.digests:
            try:
                shown = json_in(await self.ask(engine, "image", "inspect", id))[0]
                settings = [(shown.get("Config") or {}).get(key) or [] for key in ("Env", "Entrypoint", "Cmd")]
                content = [shown["RootFS"]["Layers"], datetime.fromisoformat(shown["Created"]).timestamp(), settings]
            except OSError, ValueError, LookupError, TypeError:  # A container's image may have been deleted.
                return id
            news.digests[id] = hashlib.sha256(json.dumps(content).encode()).hexdigest()[:32]
        return news.record.contents.get(news.digests[id], id)

    async def is_declared(self, each: Facts) -> bool:
        """Return whether the Compose files from which a container was made start its part without a profile."""
        options = [
            f"{option}={path}"
            for option, label in _COMPOSE_OPTIONS.items()
            for path in filter(None, each.labels.get(f"{PROJECT_LABEL}.{label}", "").split(","))
        ]
        text = await self.ask(each.container.engine, "compose", *options, "config", "--services") if options else ""
        return each.part in text.splitlines()

    async def read_project(self) -> Plan:
        """Return what the command would start. Only Compose 2 can tell."""
        command = self._service.compose
        if command is None or "compose" not in command.prefix[1:2] or self.own != DOCKER:
            return Plan()
        text = await self.run([*command.prefix, "config", "--format=json", *command.parts])
        try:
            config = json_in(text)
            parts = command.parts if "--no-deps" in self._service.command else tuple(config["services"])
            project = Project(config["name"], parts if command.parts else ())
            return plan_of(project, config, self._service.paths)
        except (ValueError, LookupError, TypeError) as error:
            raise OSError(f"the output of docker compose config can't be read: {error!r}") from None
