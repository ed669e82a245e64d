"""Ends the streams and waiting reads of a server that has lost the cluster. To their clients it would look as if
nothing changed, while the other members go on."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NoReturn

from volstore.core.store.errors import NoLeader
from volstore.http.server.registry import Registry

LOOK_EVERY = 1.0
"""Seconds between two looks at the age of the state. An older state makes the server ask for the leader."""
PATIENCE = 5.0
"""The least seconds without a leader that count: many times what an election takes."""


async def watch_for_leader(registry: Registry, deadline: Callable[[], float]) -> NoReturn:
    """Keep `cut_off` of the registry's waiters and streams true while no leader confirms a read. `deadline`: the
    seconds for which requests wait for a leader."""
    loop = asyncio.get_running_loop()
    while True:
        if not registry.watch.cut_off:
            await asyncio.sleep(LOOK_EVERY)
            contact = await registry.barrier(stale=True, deadline=0.0)
            if contact.known_leader and contact.last_contact <= LOOK_EVERY * 1000:
                continue
        try:
            await registry.barrier(stale=False, deadline=loop.time() + max(PATIENCE, deadline()))
        except NoLeader:
            if not registry.watch.cut_off:
                registry.watch.cut_off = registry.events.cut_off = True
                registry.watch.wake_all()
                registry.events.wake_all()
        else:
            registry.watch.cut_off = registry.events.cut_off = False
