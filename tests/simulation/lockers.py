"""Programs that wait in line for one volume, claim it and release it. Some hang up, or let their turn pass.

They ask a server that believes it leads, as the forwarding would. Their keys come in series, and they send late copies.
"""

import asyncio
from functools import partial
from itertools import count
from random import Random

from cluster.api import Applied, LogError, NoLeader
from tests.registry.core.machine import put_volumes, volume
from tests.simulation.front import SETTINGS
from tests.simulation.machine import EPOCH
from tests.simulation.server import Lost
from volstore.registry.api.claims import lines
from volstore.registry.core.claims.named import ClaimByName, ReleaseByName, number_in
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.nodes.plugin_commands import RegisterPlugin
from volstore.registry.core.store.outcomes import Idempotency, arrived_after, decode_outcome
from volstore.registry.http.errors import ApiError

KEY = "default", "locked"
_PROMPT = 0.05
_WAIT = 3.0


class Lockers:
    def __init__(self, world, workload):
        self.served = [0] * world.settings.lockers
        self.running = 0
        self._world, self._workload = world, workload
        self._tickets = {}
        """The tickets of the open requests at each process."""
        self._numbers = count(1)

    def start(self):
        for number in range(len(self.served)):
            self._world.spawn(partial(self._program, number, Random(f"locker {self._world.settings.seed} {number}")))

    def all_served_from_now(self):
        before = list(self.served)
        return lambda: all(now > then for now, then in zip(self.served, before, strict=True))

    async def _program(self, number, random):
        await asyncio.shield(self._workload.prepared)
        self.running += 1
        claim, ticket = ClaimByName(*KEY, f"locker-{number}", WRITE), None
        write = partial(self._write, random, claim.holder)
        await write(RegisterPlugin("locks"))
        await write(put_volumes("default", (volume(KEY[1], plugin_id="locks", access_mode="single-node-writer"),)))
        while not self._workload.stopping:
            ticket, has_turn = await self._ask(random, claim, ticket)
            if not has_turn or random.random() < 0.1:  # A program that is paused lets its turn pass.
                continue
            outcome, copy = await write(claim)
            if outcome.status == 200:
                self.served[number] += 1
                ticket = None
                await asyncio.sleep(0.2 * random.random())
                await write(ReleaseByName(*KEY, claim.holder, number_in(outcome)))
                await self._send_late(random, copy)
        self.running -= 1

    async def _write(self, random, series, command):
        """Repeat a write under one key until it is answered. Returns the outcome, and the write."""
        world, key = self._world, Idempotency("locker", f"series:{series}:{next(self._numbers)}", b"")
        while True:
            server = random.choice([one for one in world.servers.values() if one.ready] or [None])
            if server is not None:
                copy = command, arrived_after(key, server.machine.fsm.state.log_time)
                answer = await self._workload.propose(server, self._encoded(*copy), 1.0)
                if isinstance(answer, Applied) and (outcome := decode_outcome(answer.result)).status != 503:
                    return outcome, copy
            await asyncio.sleep(0.05)

    def _encoded(self, command, key):
        return encode(Stamped(EPOCH + int(self._world.scheduler.now * 1e9) + next(self._numbers), command, key))

    async def _send_late(self, random, copy):
        """The copy of a claim that arrives after the release must not claim again, which clocks.py checks."""
        server = random.choice(list(self._world.servers.values()))
        if random.random() < 0.3:
            await self._workload.propose(server, self._encoded(*copy), 0.3)

    async def _ask(self, random, claim, ticket):
        """Ask for a turn once. Returns the ticket, and whether the turn has come."""
        leaders = [server for server in self._world.servers.values() if server.ready and server.leads]
        try:
            if leaders:
                async with asyncio.timeout(random.random() if random.random() < 0.2 else _WAIT + SETTINGS.deadline):
                    server = random.choice(leaders)
                    return await server.ask(partial(self._wait, server, claim, ticket))
        except Lost, LogError, NoLeader, ApiError, TimeoutError:
            pass
        await asyncio.sleep(0.1)
        return ticket, False

    async def _wait(self, server, claim, ticket, _log):
        front, loop = server.front, server.loop
        until = loop.time() + (_WAIT if ticket else 0.0)
        await front.barrier(stale=False, deadline=loop.time() + SETTINGS.deadline)
        ticket, tickets = ticket or front.lines.draw(front.state), self._tickets.setdefault(front, [])
        tickets.append(ticket)
        watching = loop.create_task(self._watch(server, front, ticket))
        try:
            has_turn = not await front.lines.turn(front, claim, ticket, until)
            if has_turn and front.state.volume(*KEY).in_use:
                self._world.violated("a turn is for a free volume", f"{server.name} has given one to {claim.holder}")
            if has_turn and ticket != min(tickets):
                self._world.violated("turns go in order", f"{server.name} has served {ticket} among {tickets}")
            return ticket, has_turn
        finally:
            watching.cancel()
            tickets.remove(ticket)

    async def _watch(self, server, front, ticket):
        """The first waiter must not sleep while the volume is free, unless another waiter's turn is open."""
        was_due = None
        while True:
            await asyncio.sleep(_PROMPT)
            is_due = ticket == min(self._tickets[front]) and not (found := front.state.volume(*KEY)).in_use
            line = front.lines._lines.get(lines.disk_of(found)) if is_due else None
            due = None if line is None or line.has_open_turn(front.state) else (found.modify_index, server.pauses)
            if due is not None and due == was_due:
                self._world.violated("no lost turn", f"{server.name} lets {ticket} wait for a free volume")
            was_due = due
