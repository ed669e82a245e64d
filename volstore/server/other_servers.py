"""Keeps the file with the other servers' addresses up to date, for the commands on this server's host."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

import structlog

from cluster.disk import RealDisk
from volstore.common import other_servers

_LOOK_EVERY, _AGAIN_AFTER = 0.5, 30.0

_log = structlog.get_logger("volstore.agent")


async def keep_noting(disk: RealDisk, members: Callable[[], Mapping[str, str]]) -> None:
    """`members` returns the HTTP address of each other member by its name. The address is "" if this server hasn't
    heard from that member since its start, and the noted address then stays."""
    noted = await disk.run(partial(other_servers.read, disk.path))
    while True:
        present = {name: known for name, address in members().items() if (known := address or noted.get(name))}
        if present != noted:
            try:
                await disk.run(
                    disk.check_lock
                )  # Write nothing into a directory that this process doesn't own any more.
                await disk.run(partial(other_servers.write, disk.path, present))
                noted = present
            except OSError as error:
                _log.warning("other_servers_not_noted", reason=str(error))
                await asyncio.sleep(_AGAIN_AFTER)
        await asyncio.sleep(_LOOK_EVERY)
