"""What Docker or podman says about a container. engines.py asks for it, and the pure modules judge it."""

import re
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from volstore.linux.engines.compose import ONE_OFF_LABEL, SERVICE_LABEL
from volstore.linux.engines.containers import Container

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
    finished: float = 0
    """The date at which the container last stopped."""

    @property
    def part(self) -> str:
        """The name that a later container has too if it replaces this container."""
        return self.labels.get(SERVICE_LABEL, self.name) if ONE_OFF_LABEL in self.labels else self.name

    @property
    def is_alive(self) -> bool:
        return self.status in ("running", "paused", "restarting")

    @property
    def was_brief(self) -> bool:
        """Whether the container has ended at once. Such a container is no loss, and a service that keeps failing would
        leave thousands of those. After a power cut, podman still shows the end of the run before the last start."""
        return self.started <= 0 or (self.started <= self.finished and 0 <= self.finished - self.created < 10)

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


def facts_in(engine: str, shown: dict[str, Any]) -> Facts:
    """Read one entry in the output of `inspect`. Raises ValueError, LookupError or TypeError."""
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
        finished=datetime.fromisoformat(state.get("FinishedAt", state["StartedAt"])).timestamp(),
    )
