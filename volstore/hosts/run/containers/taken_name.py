"""Frees the name of a service's `docker run`, which a stopped container would otherwise keep taken for ever.

So the command needs no --rm, which deletes the data if a slip in -v has put it into an unnamed volume or into the
container itself. Nothing here deletes a volume, and a container is removed only if it has ended at once.
"""

import asyncio
import contextlib
import re
import uuid
from collections.abc import Sequence

from volstore.hosts.run.containers import clients
from volstore.hosts.run.containers.engines import Engines
from volstore.linux.engines import containers
from volstore.linux.engines.containers import PODMAN, Container
from volstore.linux.process.workload import ExitError
from volstore.terminal.output import complain

START_LABEL = "volstore.start"
_TRIES, _AGAIN_SECONDS = 5, 0.5


async def bearer_of(engines: Engines, name: str, *options: str) -> Container | None:
    """Return the container with this name among those that `ps` lists with these options. Raises OSError."""
    found = await engines.listed(engines.own, f"--filter=name=^{re.escape(name)}$", *options)
    return found[0] if found else None


async def free_name(engines: Engines, command: Sequence[str]) -> str:
    """Take the command's name from a stopped container, and return the name that the new container must get. That is
    another name only if the engine can neither remove nor rename a damaged container. Raises OSError."""
    name, engine = clients.name_in(command), engines.own
    for tried in range(_TRIES):
        if (old := await bearer_of(engines, name, "--all")) is None:
            return name
        described = await engines.inspect([old])
        if any(each.is_alive for each in described):
            if engine != PODMAN or tried or any(each.container == old for each in containers.every()):
                return name  # It is somebody else's, so the start fails. A standby has said so beforehand.
            # If its conmon was killed too, podman calls it running until a stop, which fails for lack of an exit code.
            with contextlib.suppress(ExitError):
                await engines.ask(engine, "stop", "--time=0", old.id)
            continue
        await asyncio.sleep(_AGAIN_SECONDS if tried else 0)
        if described and START_LABEL in described[0].labels and described[0].was_brief:
            with contextlib.suppress(ExitError):  # A container that can't be removed can still be renamed.
                await engines.ask(engine, "rm", old.id)
                return name
        kept = f"{name}-kept-{old.id[:12]}"
        complain(f"volstore run: renaming the stopped container {name} to {kept}; remove it once it has no use")
        with contextlib.suppress(ExitError):  # podman fails for a wreck although it renames it, so the list decides.
            await engines.ask(engine, "rename", old.id, kept)
            return name
    other = f"{name}-{uuid.uuid4().hex[:12]}"
    complain(f"Warning: a damaged container keeps the name {name}, so the service's container is called {other}")
    return other
