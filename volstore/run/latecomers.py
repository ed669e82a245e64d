"""Stops the containers that Docker is still starting on a service's paths, for a client that has been killed.

Such a container has no process yet, so only Docker knows of it, and it would come up beside the next turn's container.
`docker stop` waits for the start, and then stops the container. Compose makes no second container, and podman's start
ends with its client.
"""

from __future__ import annotations

import asyncio
import contextlib

from volstore.linux.engines.containers import DOCKER
from volstore.run import images
from volstore.run.containers import ServiceContainers
from volstore.run.engines import Engines
from volstore.run.service import News, Service

PATIENT_SECONDS = 60.0
"""So long a turn waits for a Docker that its command needs, or that has a latecomer."""
GLANCE_SECONDS = 3.0
"""So long a turn waits for the list of containers otherwise. The command may be a script that uses Docker, but a Docker
that hangs must not keep an unrelated service down."""
_AGAIN_SECONDS = 0.5
_LIST = DOCKER, "ps", "--no-trunc", "--filter=status=created", "--format={{.ID}},{{.Mounts}}"


async def stop(service: Service, news: News, engines: Engines, own: ServiceContainers) -> str:
    """Stop the latecomers. Returns why the command must not start, or ""."""
    if service.compose or DOCKER not in engines.present() or not any(service.paths.values()):
        return ""
    # For a `docker run`, the time-out below comes first, so that Docker's silence is a failure.
    seconds = 2 * PATIENT_SECONDS if images.named_in(service.command) else GLANCE_SECONDS

    async def listed() -> list[str]:
        rows = (line.split(",") for line in (await engines.run(_LIST, seconds)).splitlines())
        return [id for id, *sources in rows if any(map(own.is_in_path, sources))]

    try:
        async with asyncio.timeout(PATIENT_SECONDS):
            try:
                ids = await listed()
            except OSError:  # The service's user may have no access to Docker. A command that needs it will say so.
                return ""
            while ids:
                news.say("waits until Docker has stopped a container that an earlier command was starting")
                with contextlib.suppress(OSError):  # The stop also fails if a container is removed at that moment.
                    await engines.ask(DOCKER, "stop", "-t", "0", *ids)
                    break
                await asyncio.sleep(_AGAIN_SECONDS)
                with contextlib.suppress(OSError):
                    ids = await listed() if engines.is_there(DOCKER) else []
    except TimeoutError:
        return f"Docker hasn't confirmed within {PATIENT_SECONDS:g} s that it is starting no earlier container"
    return ""
