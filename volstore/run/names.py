"""Frees the name of a service's `docker run`, which a stopped container would otherwise keep taken for ever.

So the command needs no --rm, which deletes the data if a slip in -v has put it into an unnamed volume or into the
container itself. Nothing here deletes a volume, and a container is removed only if it can't have such data inside.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import re
import uuid
from collections.abc import Collection, Sequence

from volstore.cli_common.output import complain
from volstore.linux.engines.containers import Container
from volstore.linux.process.workload import ExitError
from volstore.protocol.work import EMPTY
from volstore.run import clients
from volstore.run.engines import Engines
from volstore.run.facts import Facts
from volstore.run.placement import FILLING_SECONDS
from volstore.run.service import News

OPTIONS_LABEL = "volstore.options"
_TRIES, _AGAIN_SECONDS = 5, 0.5


def options_digest(command: Sequence[str]) -> str:
    """Return the value of OPTIONS_LABEL. The image is left out, so that an update doesn't change the value."""
    return hashlib.sha256(json.dumps(list(clients.before_image(command))).encode()).hexdigest()[:16]


def is_dispensable(each: Facts, command: Sequence[str], *, may_be_misplaced: bool) -> bool:
    """Return whether a stopped container is that of an earlier turn, and has no data inside. With other options than
    the command's, it may have had the slip that the owner has mended since. A container that has ended at once is no
    loss, and a service that keeps failing would leave thousands of those."""
    was_brief = each.started <= 0 or 0 <= each.finished - each.created < FILLING_SECONDS
    return each.labels.get(OPTIONS_LABEL) == options_digest(command) and (was_brief or not may_be_misplaced)


async def bearer_of(engines: Engines, name: str, *options: str) -> Container | None:
    """Return the container with this name among those that `ps` lists with these options. Raises OSError."""
    found = await engines.listed(engines.own, f"--filter=name=^{re.escape(name)}$", *options)
    return found[0] if found else None


async def free_name(engines: Engines, news: News, command: Sequence[str], directories: Collection[str]) -> str:
    """Take the command's name from a stopped container, and return the name that the new container must get. That is
    another name only if the engine can neither remove nor rename a damaged container. Raises OSError."""
    name, engine = clients.name_in(command), engines.own
    for tried in range(_TRIES):
        if (old := await bearer_of(engines, name, "--all")) is None:
            return name
        described = await engines.inspect([old])
        if any(each.is_alive for each in described):
            return name  # It is somebody else's, so the start fails. A standby has said so beforehand.
        await asyncio.sleep(_AGAIN_SECONDS if tried else 0)
        is_empty = EMPTY not in news.accepted and await engines.has_files(*directories) is False
        if any(is_dispensable(each, command, may_be_misplaced=is_empty) for each in described):
            with contextlib.suppress(ExitError):  # A container that can't be removed can still be renamed.
                await engines.ask(engine, "rm", old.id)
                return name
        kept = f"{name}-kept-{old.id[:12]}"
        complain(f"volstore run: renaming the stopped container {name} to {kept}; remove it once it has no use")
        with contextlib.suppress(ExitError):  # podman fails for a wreck although it renames it, so the list decides.
            await engines.ask(engine, "rename", old.id, kept)
    other = f"{name}-{uuid.uuid4().hex[:12]}"
    complain(f"Warning: a damaged container keeps the name {name}, so the service's container is called {other}")
    return other
