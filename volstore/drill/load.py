"""The load: clients of every server that write and read continuously, and record every request."""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import Callable, Iterable
from itertools import count
from random import Random

from volstore.drill.exchange import Exchange, outcome_of
from volstore.drill.record import Absence, Event, Kind, Moment, Outcome, Rate, Request
from volstore.drill.scenario import LoadSettings
from volstore.drill.targets.target import Access, TargetServer
from volstore.drill.volumes import NAMESPACE, VolumePool, prepare, value_of, volume_body

# Finds the leader by polling every server. The report shows the leader, and some faults target it.


_EVERY = 0.1
_WITHIN = 0.5


class Leaders:
    """Tracks each server's role.

    `changed` is called with an event whenever there is a new leader, or no leader any more.
    """

    def __init__(self, now: Callable[[], float], changed: Callable[[Event], None]) -> None:
        self._now = now
        self._changed = changed
        self._roles: dict[str, tuple[str, int]] = {}
        self._leader: str | None = None

    async def follow(self, server: TargetServer, exchange: Exchange, ended: asyncio.Event) -> None:
        """Poll `server` until `ended` is set. A server that doesn't answer doesn't count as the leader."""
        while not ended.is_set():
            answer = await exchange.ask("GET", server.url, "/v1/operator/node", within=_WITHIN)
            self._roles.pop(server.name, None)
            if answer.status == 200:
                said = answer.json()
                self._roles[server.name] = said["role"], said["term"]
            self._look()
            await rest(_EVERY, ended)

    def _look(self) -> None:
        """Work out the leader, and report a change.

        If two servers claim to lead, the one with the later term counts.
        """
        leading = [(term, name) for name, (role, term) in self._roles.items() if role == "leader"]
        term, leader = max(leading, default=(0, None))
        if leader != self._leader:
            self._leader = leader
            text = f"{leader} leads, term {term}" if leader else "no server says that it leads"
            self._changed(Event(self._now(), "leader", text, leader))


async def rest(seconds: float, ended: asyncio.Event) -> None:
    """Wait for `seconds`, or until `ended` is set."""
    try:
        async with asyncio.timeout(max(seconds, 0)):
            await ended.wait()
    except TimeoutError:
        return


# The clients.


WRITES_PER_SECOND = 140.0
"""All clients together send at most this many writes per second, until FIRST_WRITES is reached."""
FIRST_WRITES = 6000
"""The rate halves after this many writes, because the servers store at most 50,000 Idempotency-Keys of one caller, each
for ten minutes.
"""
REPEATED = 0.05
"""The share of acknowledged writes that are sent again with the same key, as a client does that lost the answer."""
_ATTEMPTS = 3
_STALE_EVERY = 0.2


class LoadFailed(Exception):
    """The load can't run. The message says why, and what would be right."""


class Load:
    """The clients of all `servers`. `now` returns the seconds since the drill began, and `seed` determines all random
    choices.

    `note` is called with every request when it ends, and with every event.
    """

    def __init__(
        self,
        servers: Iterable[TargetServer],
        settings: LoadSettings,
        seed: int,
        now: Callable[[], float],
        *,
        access: Access | None = None,
        note: Callable[[Request | Event], None] = lambda _: None,
    ) -> None:
        """Raises LoadFailed for impossible settings."""
        self.settings = settings
        self.writes = 0
        self.requests: list[Request] = []
        self.events: list[Event] = []
        self.absences: list[Absence] = []
        self.leader: str | None = None
        self.ended: float | None = None
        """The time when the drill stopped its clients. Requests in flight were waited for."""
        self.prefix = f"drill-{secrets.token_hex(3)}"
        """The prefix of the volumes' IDs and of the Idempotency-Keys.

        It differs in every drill, even with the same seed.
        """
        self._servers = {server.name: server for server in servers}
        self._access = access or Access()
        self._seed = seed
        self._now = now
        self._note = note
        self._numbers = count(1)
        self._clients = count(1)
        self._volumes = VolumePool(self.prefix, settings.volumes)
        self._kinds, self._weights = list(settings.mix), list(settings.mix.values())
        self._absent: dict[str, tuple[float, bool]] = {}
        self._recent: dict[str, deque[tuple[float, Outcome]]] = {name: deque() for name in self._servers}
        self._last = {True: 0.0, False: 0.0}
        self._leaders = Leaders(now, self._lead)
        self._exchange: Exchange | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._stopping = asyncio.Event()
        if not self._servers or settings.clients < 1 or settings.volumes < 1 or settings.timeout <= 0:
            raise LoadFailed("a load needs at least one server, one client, one volume and a time-out")
        if not any(weight > 0 for weight in self._weights) or min(self._weights) < 0:
            raise LoadFailed("the mix of a load needs one share above 0, and none below 0")

    @property
    def pause(self) -> float:
        """The seconds between two requests of a client: the configured pause, or a longer one that keeps the load below
        WRITES_PER_SECOND.
        """
        share = sum(self.settings.mix[kind] for kind in self._kinds if kind.writes) / sum(self._weights)
        rate = WRITES_PER_SECOND if self.writes < FIRST_WRITES else WRITES_PER_SECOND / 2
        return max(self.settings.pause, len(self._servers) * self.settings.clients * share / rate)

    # Life cycle.

    async def start(self, seconds: float = 30.0) -> None:
        """Create the drill's namespace and plugin within `seconds`, and start the clients.

        Raises LoadFailed if the servers don't allow that.
        """
        self._exchange = Exchange(self._access)
        why = await prepare(self._exchange, list(self._servers.values()), seconds, self.settings.filling)
        if why:
            raise LoadFailed(f"the load can't start: {why}")
        self._last = dict.fromkeys(self._last, self._now())
        for server in self._servers.values():
            self._begin(server)

    def _begin(self, server: TargetServer) -> None:
        assert self._exchange is not None
        watch = self._leaders.follow(server, self._exchange, self._stopping)
        self._tasks.append(asyncio.create_task(watch, name=f"watch {server.name}"))
        for _ in range(self.settings.clients):
            number = next(self._clients)
            client = self._client(server, number, Random(f"{self._seed} {number}"))
            self._tasks.append(asyncio.create_task(client, name=f"client {number} of {server.name}"))
        if self.settings.mix.get(Kind.READ_STALE):
            number = next(self._clients)
            client = self._stale_reader(server, number, Random(f"{self._seed} {number}"))
            self._tasks.append(asyncio.create_task(client, name=f"client {number} of {server.name}"))

    async def steady(self, seconds: float = 15.0) -> None:
        """Wait until, for a whole second, there was a leader and every server that should answer did so.

        Raises LoadFailed after `seconds`.
        """
        end = self._now() + seconds
        since = self._now()
        while self._now() - since < 1:
            self.raise_defects()
            if self._now() > end:
                rates = ", ".join(f"{name} {rate.done:.0f}/s" for name, rate in self.rates().rates.items())
                raise LoadFailed(
                    f"the load is not steady after {seconds:g} s: {self.leader or 'no server'} leads; {rates} done"
                )
            if self.leader is None or not all(self._goes(name) for name in self._servers if name not in self._absent):
                since = self._now()
            await asyncio.sleep(0.05)

    def _goes(self, name: str) -> bool:
        """Whether more than two thirds of the server's requests in the last second succeeded."""
        rate = self._rate(name)
        return rate.done > 2 * (rate.refused + rate.unknown)

    async def stop(self, *, at_once: bool = False) -> None:
        """Stop the clients, and wait for requests in flight. With `at_once` those are cancelled and not recorded.

        May be called more than once, and without a start.
        """
        if self.ended is None:
            self.ended = self._now()
        self._stopping.set()
        if at_once:
            for task in self._tasks:
                task.cancel()
        results = await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks = []
        for name in list(self._absent):
            self.expect_up(name)
        if self._exchange is not None:
            await self._exchange.close()
            self._exchange = None
        for result in results:
            if isinstance(result, Exception):
                raise result

    def raise_defects(self) -> None:
        """Raise the error that ended a client, if there is one.

        A bug in the drill must not look like a silent server.
        """
        for task in self._tasks:
            if task.done() and not task.cancelled() and (error := task.exception()) is not None:
                raise error

    # Which servers are expected to answer.

    def expect_down(self, server: str, *, restarts: bool = True) -> None:
        """Record that `server` is broken on purpose from now on. Its clients go on, but their failures don't count.

        `restarts` is False if the server's process survives, for example when it is cut off or paused. A second call
        before `expect_up` extends the same absence.
        """
        if server not in self._servers:
            raise KeyError(f"{server} is not a server of this load")
        before = self._absent.get(server, (self._now(), False))
        self._absent[server] = before[0], before[1] or restarts

    def expect_up(self, server: str) -> None:
        """Record that `server` is healthy again, and must answer from now on."""
        if server in self._absent:
            start, restarts = self._absent.pop(server)
            self.absences.append(Absence(server, start, self._now(), restarts))

    # Rates.

    def rates(self) -> Moment:
        at = self._now()
        return Moment(
            at,
            {name: self._rate(name) for name in self._servers},
            self.leader,
            frozenset(self._absent),
            write_silence=at - self._last[True],
            read_silence=at - self._last[False],
        )

    def _rate(self, name: str) -> Rate:
        recent, since = self._recent[name], self._now() - 1
        while recent and recent[0][0] < since:
            recent.popleft()
        outcomes = [outcome for _, outcome in recent]
        return Rate(*(float(outcomes.count(outcome)) for outcome in Outcome))

    def _lead(self, event: Event) -> None:
        self.leader = event.node
        self.events.append(event)
        self._note(event)

    # Clients.

    async def _client(self, server: TargetServer, client: int, random: Random) -> None:
        while not self._stopping.is_set():
            (kind,) = random.choices(self._kinds, self._weights)
            volume = self._volumes.draw(random)
            if kind.writes:
                await self._write(server, client, kind, volume, random)
            else:
                await self._send(server, client, kind, volume)
            await rest(self.pause * (0.5 + random.random()), self._stopping)

    async def _stale_reader(self, server: TargetServer, client: int, random: Random) -> None:
        """Send only stale reads.

        While a server is cut off, its other clients are stuck waiting, and that is just when the claimed age of stale
        reads must be checked.
        """
        while not self._stopping.is_set():
            await self._send(server, client, Kind.READ_STALE, self._volumes.draw(random))
            await rest(_STALE_EVERY, self._stopping)

    async def _write(self, server: TargetServer, client: int, kind: Kind, volume: str, random: Random) -> None:
        """Write until the outcome is known or the attempts are used up.

        Retries go to other servers, under the same key.
        """
        request = first = await self._send(server, client, kind, volume)
        for _ in range(_ATTEMPTS - 1):
            if request.outcome is not Outcome.UNKNOWN or self._stopping.is_set():
                break
            request = await self._send(self._other(server, random), client, kind, volume, first.number)
        if request.outcome is Outcome.DONE and random.random() < REPEATED:
            await self._send(self._other(server, random), client, kind, volume, first.number)

    def _other(self, server: TargetServer, random: Random) -> TargetServer:
        """Choose another server that should answer, or `server` itself if there is none."""
        others = [target for name, target in self._servers.items() if name not in self._absent and name != server.name]
        return random.choice(others) if others else server

    async def _send(
        self, server: TargetServer, client: int, kind: Kind, volume: str, repeats: int | None = None
    ) -> Request:
        number = next(self._numbers)
        first = repeats if repeats is not None else number
        parameters = {"namespace": NAMESPACE}
        value: str | None = None
        key, method, body = "", "GET", None
        if kind.writes:
            self.writes += 1
            key, method = f"{self.prefix}-{first}", "DELETE"
        if kind is Kind.REGISTER:
            value, method = f"v{first}", "PUT"
            body = volume_body(volume, value)
        elif kind is Kind.READ_STALE:
            parameters["stale"] = "true"
        elif kind is Kind.READ_CONSISTENT:
            parameters["consistent"] = "true"
        assert self._exchange is not None
        start = self._now()
        answer = await self._exchange.ask(
            method,
            server.url,
            f"/v1/volume/csi/{volume}",
            parameters,
            body,
            key=key,
            within=self.settings.timeout,
        )
        end = self._now()
        outcome, error = outcome_of(kind, answer), ""
        if outcome is not Outcome.DONE:
            error = answer.text[:200]
        elif not kind.writes and answer.status == 200:
            value = value_of(answer)
        request = Request(
            number=number,
            client=client,
            node=server.name,
            kind=kind,
            volume=volume,
            start=start,
            end=end,
            outcome=outcome,
            status=answer.status,
            value=value,
            index=answer.index,
            staleness=answer.staleness if kind is Kind.READ_STALE else None,
            error=error,
            repeats=repeats,
        )
        self.requests.append(request)
        self._recent[server.name].append((end, outcome))
        if outcome is Outcome.DONE:
            self._last[kind.writes] = end
        self._note(request)
        return request
