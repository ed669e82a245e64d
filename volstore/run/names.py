"""Frees the name of a service's `docker run`, which a stopped container would otherwise keep taken for ever.

So the command needs no --rm, which deletes the data if a slip in -v has put it into an unnamed volume or into the
container itself. Nothing here deletes a volume, and a container is removed only if its engine shows no data inside.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import re
import uuid
from collections.abc import Sequence
from pathlib import Path

from volstore.cli_common.output import complain
from volstore.linux.engines.containers import Container
from volstore.linux.process.workload import ExitError
from volstore.run import clients
from volstore.run.engines import Engines
from volstore.run.facts import Facts
from volstore.run.placement import FILLING_SECONDS, is_scratch

OPTIONS_LABEL = "volstore.options"
_TRIES, _AGAIN_SECONDS = 5, 0.5
_ENGINES_FILES = "/etc/mtab", "/sbin/docker-init", "/usr/sbin/docker-init"
"""An engine puts these into a container without listing them among its mounts."""


def options_digest(command: Sequence[str]) -> str:
    """Return the value of OPTIONS_LABEL. The image is left out, so that an update doesn't change the value."""
    return hashlib.sha256(json.dumps(list(clients.before_image(command))).encode()).hexdigest()[:16]


def has_data_inside(each: Facts, changes: str) -> bool:
    """Return whether a container may have written data into its own layer. `changes` is the output of `diff`, which
    also lists the folders above each change, and the mount points that the engine has made."""
    changed = {Path(path) for path in re.findall(r"^[AC] (/.*)", changes, re.MULTILINE)}
    points = set(map(Path, (*_ENGINES_FILES, *each.declared, *(mount["Destination"] for mount in each.mounts))))
    above = {folder for path in changed | points for folder in path.parents}
    return not all(is_scratch(str(path)) for path in changed - points - above)


async def _is_dispensable(engines: Engines, each: Facts, command: Sequence[str]) -> bool:
    """Return whether a stopped container is that of an earlier turn, and has no data inside. With other options than
    the command's, it may have had the slip that the owner has mended since. A container that has ended at once is no
    loss, and a service that keeps failing would leave thousands of those."""
    if each.labels.get(OPTIONS_LABEL) != options_digest(command):
        return False
    if each.started <= 0 or 0 <= each.finished - each.created < FILLING_SECONDS:
        return True
    try:
        return not has_data_inside(each, await engines.ask(each.container.engine, "diff", each.container.id))
    except OSError:  # A container that can't be searched is kept.
        return False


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
            return name  # It is somebody else's, so the start fails. A standby has said so beforehand.
        await asyncio.sleep(_AGAIN_SECONDS if tried else 0)
        if described and await _is_dispensable(engines, described[0], command):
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
