"""Asks Docker, podman and Compose about the service's containers and images, as the service's user.

An engine may be down or hang, and each question raises OSError then.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from volstore.linux.engines import containers
from volstore.linux.engines.compose import ONE_OFF_LABEL, PROJECT_LABEL, Project
from volstore.linux.engines.containers import DOCKER, PODMAN, Container
from volstore.linux.process.workload import Children
from volstore.run.plans import Plan, plan_of
from volstore.run.service import News, Service

ASK_SECONDS = 20.0
GRACE_SECONDS = 10.0
"""Both engines give a container so many seconds to stop, unless it has a time of its own."""


class Facts(NamedTuple):
    """What an engine says about a container. `image` is the name by which the container asked for the image `image_id`.
    `created` and `started` are dates. `restarts` counts what its restart policy has done since somebody started it.
    `is_removed` says that the engine removes the container when it stops."""

    container: Container
    name: str
    labels: Mapping[str, str]
    image: str
    image_id: str
    status: str
    exit_code: int
    is_unhealthy: bool
    created: float
    started: float
    restarts: int
    policy: str
    is_removed: bool
    grace_seconds: float
    has_own_grace: bool
    mounts: Sequence[Mapping[str, Any]]
    hostname_file: str
    arguments: Sequence[str]
    declared: Sequence[str] = ()
    """The paths of the image's VOLUME."""

    @property
    def is_one_off(self) -> bool:
        """Whether `docker compose run` has made the container."""
        return self.labels.get(ONE_OFF_LABEL) == "True"

    @property
    def unnamed_volumes(self) -> list[Mapping[str, Any]]:
        """The writable volumes that the engine has made for this container, as for an image's VOLUME."""
        local = (mount for mount in self.mounts if mount.get("Driver") == "local" and mount.get("RW"))
        return [mount for mount in local if re.fullmatch("[0-9a-f]{64}", mount["Name"])]

    def writes_path(self, paths: Mapping[str, str]) -> bool:
        sources = [Path(mount.get("Source", "")) for mount in self.mounts if mount.get("RW")]
        return any(source.is_relative_to(path) for source in sources for path in paths.values() if path)

    def writes_name(self, volumes: Collection[str]) -> bool:
        return any(one.get("RW") and one.get("Driver") == "volstore" and one["Name"] in volumes for one in self.mounts)


def _facts(engine: str, shown: dict[str, Any]) -> Facts:
    config, state = shown["Config"], shown["State"]
    return Facts(
        container=Container(engine, shown["Id"]),
        name=shown["Name"].lstrip("/"),
        labels=config.get("Labels") or {},
        image=config["Image"],
        image_id=shown["Image"].removeprefix("sha256:"),
        status=state["Status"],
        exit_code=state["ExitCode"],
        is_unhealthy=(state.get("Health") or state.get("Healthcheck") or {}).get("Status") == "unhealthy",
        created=datetime.fromisoformat(shown["Created"]).timestamp(),
        started=datetime.fromisoformat(state["StartedAt"]).timestamp(),
        restarts=shown.get("RestartCount", 0),
        policy=(shown["HostConfig"].get("RestartPolicy") or {}).get("Name", ""),
        is_removed=bool(shown["HostConfig"].get("AutoRemove")),
        grace_seconds=max(0, config.get("StopTimeout") or GRACE_SECONDS),
        has_own_grace=config.get("StopTimeout") not in (None, GRACE_SECONDS),
        mounts=shown.get("Mounts") or (),
        hostname_file=shown.get("HostnamePath", ""),
        arguments=config.get("Cmd") or [],
    )


def _json_in(text: str) -> Any:
    """Return the JSON value in a program's output, which may also have lines with warnings. Raises ValueError."""
    start = re.search(r"^[\[{]", text, re.MULTILINE)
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
        service = self._service
        variables = service.variables({volume: path or "/nonexistent" for volume, path in service.paths.items()})
        return await self._children.output_of(command, seconds, variables=variables, user=service.user)

    async def ask(self, engine: str, *words: str) -> str:
        if not self.is_there(engine):
            raise OSError(f"{engine} doesn't run")
        return await self.run([engine, *words])

    async def inspect(self, some: Collection[Container]) -> list[Facts]:
        found = []
        for engine in {each.engine for each in some}:
            text = await self.ask(engine, "container", "inspect", *(each.id for each in some if each.engine == engine))
            try:
                found += [_facts(engine, shown) for shown in _json_in(text)]
            except (ValueError, LookupError, TypeError) as error:
                raise OSError(f"the output of {engine} inspect can't be read: {error!r}") from None
        for number, each in enumerate(found):
            id = await self._common_id(each.container.engine, each.image_id)
            found[number] = each._replace(image_id=id, declared=self._news.declared.get(each.image_id, ()))
        return sorted(found, key=lambda each: each.created)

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
                shown = _json_in(await self.ask(engine, "image", "inspect", id))[0]
                settings = [(shown.get("Config") or {}).get(key) or [] for key in ("Env", "Entrypoint", "Cmd")]
                content = [shown["RootFS"]["Layers"], datetime.fromisoformat(shown["Created"]).timestamp(), settings]
            except (OSError, ValueError, LookupError, TypeError):  # A container's image may have been deleted.
                return id
            news.declared[id] = list((shown.get("Config") or {}).get("Volumes") or ())
            news.digests[id] = hashlib.sha256(json.dumps(content).encode()).hexdigest()[:32]
        return news.contents.get(news.digests[id], id)

    async def read_project(self) -> Plan:
        """Return what the command would start. Only Compose 2 can tell."""
        command = self._service.compose
        if command is None or "compose" not in command.prefix[1:2] or self.own != DOCKER:
            return Plan()
        text = await self.run([*command.prefix, "config", "--format=json", *command.parts])
        try:
            config = _json_in(text)
            parts = command.parts if "--no-deps" in self._service.command else tuple(config["services"])
            project = Project(config["name"], parts if command.parts else ())
            return plan_of(project, config, self._service.paths)
        except (ValueError, LookupError, TypeError) as error:
            raise OSError(f"the output of docker compose config can't be read: {error!r}") from None
