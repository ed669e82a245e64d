"""Keeps a cluster and its successor from serving side by side (`cluster.raft.descent` has the words).

Each member calls the members that aren't connected to it, and a successor also calls its former members. In a call,
both sides say where they stand, and each draws its own conclusion in `Succession.hear`. A server believes only its
fellows: those that are or were members with it, with the same disk.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from typing import Any, Protocol

import msgspec
from msgspec import Struct, structs

from cluster.api import FormerStatus, LogError
from cluster.member.changes import Changes
from cluster.member.peers import Peers, TransportHost
from cluster.net.frames import FrameError
from cluster.ports import Disk
from cluster.raft.descent import Descent, Fellow, Successor
from cluster.raft.membership import fellows
from cluster.storage import identity
from cluster.storage.identity import DataIdentity
from cluster.storage.journal import Journal

CALL_EVERY, AFTER_AN_ANSWER = 1.0, 5.0
"""Seconds until a server is called again, if it was silent and if it has answered."""
HEARD_FOR = 3 * AFTER_AN_ANSWER
"""For so many seconds, what a server has said counts as its present state."""


class Standing(Struct, frozen=True):
    """What a server says of itself in a call.

    `successor` describes its own cluster, if that is a successor. `stopped_by` is the cluster that has retired this
    server, or is its rival, and `stop_is_stored` says that the server's disk has that news. `log` is the term and the
    index of its last entry, and `may_vote` says that it could help to elect a leader among its members.
    """

    name: str
    incarnation: bytes
    cluster_id: str
    leader: str | None = None
    log: tuple[int, int] = (0, 0)
    may_vote: bool = False
    successor: Successor | None = None
    stopped_by: Successor | None = None
    stop_is_stored: bool = False
    meta: Mapping[str, str] = {}


class SuccessionHost(TransportHost, Protocol):
    journal: Journal
    peers: Peers
    changes: Changes

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None: ...

    def end_proposals(self, why: str) -> None: ...


class Succession:
    """`who` is the member's identity, whose cluster changes with a takeover. `stopped_by` is as in `Standing`."""

    def __init__(self, host: SuccessionHost, disk: Disk, who: DataIdentity, stopped_by: Successor | None) -> None:
        self.who = who
        self.stopped_by = stopped_by
        self._stored = stopped_by
        self._host = host
        self._disk = disk
        self._asking = True
        """Whether this member has neither had a leader since its start, nor finished its first round of calls."""
        self._joining: Descent | None = None
        """The successor that keeps this member, until the disk says that the member belongs to it."""
        self._heard: dict[Fellow, tuple[float, Standing]] = {}
        self._obstacles: dict[Fellow, str] = {}
        self._next_call: dict[Fellow, float] = {}
        self._is_writing = self._is_settling = False
        self._write_after = 0.0

    # Where this member stands.

    @property
    def descent(self) -> Descent | None:
        """The descent of this member's cluster. It is None for a first cluster, and until the log has brought it."""
        descent = self._host.engine.configuration.descent
        return descent if descent is not None and descent.cluster_id == self.who.cluster_id else None

    @property
    def replaced(self) -> tuple[str, ...]:
        return self.descent.replaced if self.descent is not None else self.who.replaced

    @property
    def fault(self) -> str | None:
        """Why this member takes no writes because of another cluster, or None."""
        if (other := self.stopped_by) is not None:
            names = ", ".join(one.name for one in other.members)
            if other.replaces(self.who.cluster_id):
                return f"it is retired, because cluster {other.descent.cluster_id} ({names}) has taken over"
            return f"cluster {other.descent.cluster_id} ({names}) has also taken over, and only one of the two can stay"
        if (descent := self.descent) is not None and not descent.retires:
            for former in self.former():
                if former.leader:
                    return f"it was recovered from a cluster that runs again, with the leader {former.leader}"
        return None

    def standing(self) -> Standing:
        host, descent, who = self._host, self.descent, self.who
        engine = host.engine
        return Standing(
            who.name,
            who.incarnation,
            who.cluster_id,
            engine.leader,
            (host.journal.last_term, host.journal.last_index),
            who.name in engine.configuration.voters and not (host.peers.is_apart or engine.only_votes),
            Successor(descent, fellows(engine.configuration.members)) if descent is not None else None,
            self.stopped_by,
            self.stopped_by is not None and self._stored is not None,
            dict(host.options.meta),
        )

    def former(self) -> list[FormerStatus]:
        since, found = self._host.loop.time() - HEARD_FOR, []
        for one in self.descent.former if self.descent is not None else ():
            at, said = self._heard.get(_key(one), (-math.inf, None))
            said = said if at > since else None
            is_retired = said is not None and said.stopped_by is not None
            leader = (said.leader or "") if said is not None else ""
            obstacle = "" if one.settled else self._obstacles.get(_key(one), "")
            answers = said is not None or obstacle == TAKES_NO_CALLS
            found.append(FormerStatus(one.name, one.address, one.settled, answers, is_retired, leader, obstacle))
        return found

    def govern(self) -> None:
        """Keep the engine and the connections in line with where this member stands. Call this in a step."""
        host = self._host
        engine, descent = host.engine, host.engine.configuration.descent
        if descent is not None and self.who.cluster_id in descent.replaced:
            self._joining = descent  # This member has taken over, and its identity follows its log.
        self._asking &= engine.leader is None
        is_apart = self.stopped_by is not None or self._joining is not None
        abstained, engine.abstains = engine.abstains, is_apart or self._asking
        # A survivor's own configuration is the predecessor's until the new leader has sent its log.
        engine.only_votes = bool(self.who.replaced) and self.descent is None
        if is_apart != host.peers.is_apart:
            host.peers.keep_apart(is_apart)
            if is_apart:
                engine.step_down(host.loop.time())
                engine.raft.forget_leader()
                host.end_proposals("this node has left its cluster")
        if abstained and not engine.abstains and engine.configuration.voters == (self.who.name,):
            engine.campaign_now(host.loop.time())

    # Calls.

    def start(self) -> None:
        """A member that starts asks before it serves, because a successor may have replaced it while it was off."""
        if called := self._to_call():
            self._host.spawn(lambda: self._ask_first(called))
        else:
            self._asking = False

    async def _ask_first(self, called: list[Fellow]) -> None:
        await self.call(called)
        self._asking = False
        self._host.step(self.govern)

    def tick(self) -> None:
        """Begin the calls and the writes that are due. Call this in a step."""
        host, now = self._host, self._host.loop.time()
        self.govern()
        if not self._asking:
            for one in self._to_call():
                if self._next_call.setdefault(one, now + CALL_EVERY) <= now:
                    self._next_call[one] = math.inf
                    host.spawn(lambda one=one: self._call_again(one))  # type: ignore[misc]  # The default binds it.
        is_due = self._joining is not None or self.stopped_by is not self._stored
        if is_due and not self._is_writing and now >= self._write_after:
            self._is_writing = True
            host.spawn(self._write)
        if host.engine.takes_proposals and not self._is_settling and (names := self._newly_settled()):
            self._is_settling = True
            host.spawn(lambda: self._settle(names))

    def _to_call(self) -> list[Fellow]:
        engine, descent = self._host.engine, self.descent
        away = [one for one in engine.configuration.members if one.name not in (self.who.name, *engine.connected)]
        former = descent.former if descent is not None and descent.retires else ()
        # A settled member that returns unretired calls by itself. At the start all are asked, because any of them may
        # have replaced this cluster meanwhile.
        return [*fellows(away), *(_key(one) for one in former if self._asking or not one.settled)]

    async def _call_again(self, one: Fellow) -> None:
        pause = AFTER_AN_ANSWER if await self._call(one) else CALL_EVERY
        self._next_call[one] = self._host.loop.time() + pause

    async def call(self, called: Iterable[Fellow]) -> list[Standing]:
        """Call these servers at once, and return the standings of those that have answered."""
        return [said for said in await asyncio.gather(*(self._call(_key(one)) for one in called)) if said is not None]

    async def _call(self, one: Fellow) -> Standing | None:
        try:
            who, news = await self._host.transport.call(one.address, msgspec.msgpack.encode(self.standing()))
        except (OSError, FrameError) as error:
            self._obstacles[one] = str(error) or f"no answer at {one.address}"
            return None
        if who.name != one.name:
            self._obstacles[one] = f"{who.name} listens at {one.address}"
        elif one.incarnation not in (b"", who.incarnation):
            self._obstacles[one] = _OTHER_DISK
        elif (said := self._read(who.name, news)) is None:
            self._obstacles[one] = TAKES_NO_CALLS
        else:
            self._obstacles.pop(one, None)
            self.hear(said)
            return said
        return None

    def obstacle(self, one: Fellow) -> str:
        """Why the last call to this server got no standing, or ""."""
        return self._obstacles.get(_key(one), "")

    def answer(self, name: str, news: bytes) -> bytes:
        if (said := self._read(name, news)) is not None:
            self.hear(said)
        return msgspec.msgpack.encode(self.standing())

    @staticmethod
    def _read(name: str, news: bytes | None) -> Standing | None:
        try:
            said = msgspec.msgpack.decode(news or b"", type=Standing)
        except msgspec.DecodeError:
            return None
        return said if said.name == name else None

    # Conclusions.

    def hear(self, said: Standing) -> None:
        """Draw the conclusions from the standing of a server whose name is proven."""
        configuration, mine = self._host.engine.configuration, self.who.cluster_id
        known = (*fellows(configuration.members), *(configuration.descent.former if configuration.descent else ()))
        disks = [_key(one) for one in known if one.name == said.name and one.incarnation in (b"", said.incarnation)]
        if not disks or said.name == self.who.name:
            return
        self._heard |= dict.fromkeys(disks, (self._host.loop.time(), said))
        for other in (said.stopped_by, said.successor):
            if other is None or other.descent.cluster_id in (mine, *self.replaced) or self._joining is not None:
                continue
            if other.replaces(mine):
                self._replaced_by(other)
            elif said.cluster_id == mine or (other is said.successor and not _is_retired(said)):
                # News of a rival counts only at first hand or from a member. A retired server may be long out of date.
                self._met(other)

    def _replaced_by(self, other: Successor) -> None:
        if (known := self.stopped_by) is not None and known.replaces(self.who.cluster_id):
            is_kept = other.has(self.who.name, self.who.incarnation)
            if not other.replaces(known.descent.cluster_id) and not (is_kept and known.descent == other.descent):
                return
        journal = self._host.journal
        # A survivor that has followed a leader since the takeover has entries that the successor must not get.
        is_behind = (journal.last_term, journal.last_index) <= other.descent.inherited
        if is_behind and other.has(self.who.name, self.who.incarnation):
            self._joining = other.descent
            self._host.step(self.tick)
        elif other.descent.retires and (known is None or known.descent.cluster_id != other.descent.cluster_id):
            self._stop(other)

    def _met(self, rival: Successor) -> None:
        if self.stopped_by is None and rival.descent.retires and (own := self.descent) is not None and own.retires:
            self._stop(rival)

    def _stop(self, other: Successor) -> None:
        host = self._host
        self.stopped_by = other
        host.log.error("stopped_by_another_cluster", reason=self.fault)
        host.step(self.govern)
        self._call_all_now()

    def _call_all_now(self) -> None:
        """Spread news without the usual pause. A call that is under way may have left before the news came."""
        self._next_call |= {one: 0.0 for one in self._to_call() if self._next_call.get(one) != math.inf}
        self._host.step(self.tick)

    async def _write(self) -> None:
        """Store the news of a stop, or this member's new cluster. A failed write is repeated."""
        host, joining, stopped_by = self._host, self._joining, self.stopped_by
        try:
            if joining is None:
                await self._disk.run(lambda: identity.note_stop(self._disk, stopped_by))
                self._stored = stopped_by
            elif host.engine.configuration.descent != joining or not host.journal.unsynced:
                who = DataIdentity(joining.cluster_id, self.who.name, self.who.incarnation, joining.replaced)
                await self._disk.run(lambda: identity.replace(self._disk, who))
                self._become(who)
        except OSError as error:
            self._write_after = host.loop.time() + CALL_EVERY
            host.limited.warning(host.loop.time(), "succession", "succession_not_written", reason=str(error))
            with suppress(OSError):  # The next try fails too then, and is logged.
                await host.journal.give_up_reserve(error)
        finally:
            self._is_writing = False

    def _become(self, who: DataIdentity) -> None:
        host = self._host
        self.who, self._joining, self.stopped_by, self._stored = who, None, None, None
        self._asking = False
        host.log.warning("cluster_changed", cluster=who.cluster_id, before=who.replaced[-1])
        host.transport.belong_to(who.cluster_id)
        host.peers.forget_refusal()
        host.step(self.govern)
        self._call_all_now()

    def log_was_reread(self) -> None:
        """A failed disk may have lost the entries of this member's own takeover."""
        self._joining = None  # The log says again whether they are there, and the next call that it is kept.

    def _newly_settled(self) -> list[Fellow]:
        """The former members that have stored their retirement, or in whose place another disk answers."""
        former = self.descent.former if self.descent is not None else ()
        return [one for one in former if not one.settled and self._needs_no_calls(one)]

    def _needs_no_calls(self, one: Fellow) -> bool:
        said = self._heard[one][1] if one in self._heard else None
        return self._obstacles.get(one) == _OTHER_DISK or (
            said is not None and said.stop_is_stored and _is_retired(said)
        )

    async def _settle(self, former: list[Fellow]) -> None:
        try:
            with suppress(LogError):  # The next tick tries again, if this member still leads.
                await self._host.changes.settle(former, self._host.loop.time() + HEARD_FOR)
        finally:
            self._is_settling = False


TAKES_NO_CALLS = "it answers, but runs an earlier release, which can't be retired"
_OTHER_DISK = "a server of that name with another disk has taken its place"


def _key(one: Fellow) -> Fellow:
    return structs.replace(one, settled=False)


def _is_retired(said: Standing) -> bool:
    return said.stopped_by is not None and said.stopped_by.replaces(said.cluster_id)
