"""Makes this server's site the cluster, by a switch or a takeover, and lets a recovered cluster retire its former
servers. `cluster/raft/descent.py` has the words."""

import asyncio
import os
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache

from cluster.api import LogError, NoLeader, ReadMode, Role, Status
from cluster.log import ReplicatedLog
from cluster.member.sessions import lone_batch
from cluster.member.succession import TAKES_NO_CALLS
from volstore.protocol.probes import Lineage
from volstore.registry.api.operator.promotion import SWITCH, TAKEOVER, PromotionView, SurvivorView
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.restores import pause
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.health.servers.status import OtherCluster
from volstore.registry.http.errors import ApiError, NotKnownToAll
from volstore.registry.http.server.registry import LeadershipMoved
from volstore.registry.http.server.succession import Standing

SITE = "dc"
"""The key under which a member states its datacenter in its handshake."""
_LEADER_WITHIN = 2.0
_LOOK_EVERY, _CHANGE_SECONDS = 0.1, 10.0


def recovery_batch() -> bytes:
    """The first commands of a successor. All its members have this build, so it follows this build's rules, also if the
    data is an older release's."""
    commands = (encode(Stamped(time.time_ns(), command)) for command in (AdoptLevel(levels.LEVEL), NoteRecovery()))
    return lone_batch(os.urandom(16), *commands)


def other_cluster(status: Status) -> OtherCluster | None:
    if (other := status.stopped_by) is None:
        return None
    names = tuple(one.name for one in other.members)
    return OtherCluster(other.descent.cluster_id, names, is_rival=not other.replaces(status.cluster_id))


def check_learners_known(level: int) -> None:
    """Raise NotKnownToAll while a member may be unable to read a configuration with learners that stay."""
    if level < levels.LEARNERS:
        raise NotKnownToAll(
            "a cluster can have learners once all its servers run 0.9 or later: finish the upgrade first"
        )


@lru_cache(maxsize=4)
def _standing(cluster_id: str, replaced: tuple[str, ...], is_rehearsal: bool, is_learner: bool) -> Standing:
    own = Lineage(cluster_id, replaced[0] if replaced else cluster_id, len(replaced), is_learner)
    # A client that has looked at a rehearsal must still be able to use the original.
    return Standing(own, own._replace(takeovers=own.takeovers - is_rehearsal).header())


class Sites:
    """Implements `volstore.registry.api.operator.promotion.Promoter`."""

    def __init__(self, log: ReplicatedLog, site: str, state: Callable[[], State]) -> None:
        self._log, self._site, self._state = log, site, state

    def standing(self) -> Standing:
        found = _standing(*self._log.lineage, self._log.role is Role.LEARNER)
        return found._replace(stop=self._log.status().fault or "") if self._log.is_stopped else found

    async def plan(self) -> PromotionView:
        if await self._has_leader():
            check_learners_known(self._state().level)
            status = self._log.status()
            here = sorted(seen.member.name for seen in status.members if seen.last_meta.get(SITE) == self._site)
            voters = sorted(seen.member.name for seen in status.members if seen.member.voter)
            return PromotionView(
                cluster_id=status.cluster_id,
                kind=SWITCH,
                last_change=0,
                leaving=[name for name in voters if name not in here],
                new_voters=[name for name in here if name not in voters],
                overrides=None,
                site=self._site,
                voters=[SurvivorView(http_address="", last_index=0, name=name, site=self._site) for name in here],
            )
        found = await self._log.survivors()
        if found.leader is not None:
            raise ApiError(
                409,
                f"{found.obstacle}, which this server doesn't reach just now. So there is no takeover. Once this "
                "server follows that leader again, the same command makes a switch, which loses nothing",
            )
        if found.obstacle:
            raise ApiError(409, f"there is no takeover, because {found.obstacle}")
        await self._log.replayed()
        return PromotionView(
            cluster_id=found.cluster_id,
            kind=TAKEOVER,
            last_change=self._state().stamp,
            leaving=list(found.lost),
            new_voters=[one.name for one in found.answering],
            overrides=other_cluster(self._log.status()),
            site=self._site,
            voters=[
                SurvivorView(one.meta.get("http", ""), one.last_index, one.name, one.meta.get(SITE, ""))
                for one in found.answering
            ],
        )

    async def _has_leader(self) -> bool:
        """Whether a leader confirms a read. A server goes on naming its leader for a moment after that has gone."""
        if self._log.status().leader is None:
            return False
        try:
            await self._log.read_barrier(ReadMode.LINEARIZABLE, asyncio.get_running_loop().time() + _LEADER_WITHIN)
        except NoLeader:
            return False
        return True

    async def switch(self, voters: Collection[str], deadline: float) -> None:
        check_learners_known(self._state().level)
        try:
            moved = await self._log.switch(voters, deadline)
        except LogError as error:
            if self._log.role is not Role.LEADER:
                raise LeadershipMoved from None
            raise ApiError(409, str(error)) from None
        if moved is not None:
            raise LeadershipMoved

    async def take_over(self, cluster_id: str, survivors: Collection[str], overrides: str, deadline: float) -> None:
        try:
            await self._log.take_over(cluster_id, survivors, overrides, recovery_batch(), deadline)
            await self._log.read_barrier(ReadMode.LINEARIZABLE, deadline)
        except (LogError, NoLeader) as error:
            raise ApiError(409, str(error)) from None

    async def check_resume(self) -> None:
        """Raise ApiError if this cluster was recovered from a cluster that still serves."""
        for former in await self._log.call_former():
            if former.leader or former.obstacle == TAKES_NO_CALLS:
                how = f"has the leader {former.leader}" if former.leader else "runs an earlier release"
                raise ApiError(
                    409,
                    f"the original cluster still runs: its server {former.name} answers, and {how}. To move that "
                    "cluster to another site, make a switch with volstore operator promote. To keep this cluster "
                    "instead, stop the original's servers first",
                )

    async def retire_when_resumed(self) -> None:
        """Once a recovered cluster is resumed, let it retire its former servers. Runs until cancelled."""
        log = self._log
        while True:
            # A joining server may still learn that it belongs to such a cluster, so this never ends.
            await asyncio.sleep(_LOOK_EVERY if log.lineage[2] else _CHANGE_SECONDS)
            is_current = log.lineage[2] and log.role is Role.LEADER and log.status().caught_up
            if is_current and not pause.only_reads(self._state()):
                with suppress(LogError):  # The next look tries again, or the next leader.
                    await log.retire_former(asyncio.get_running_loop().time() + _CHANGE_SECONDS)
