"""Makes the running survivors of a cluster its successor, while no majority of its voters answers.

Only the survivor with the latest log acts, and in one step: it appends the successor's first entries. The other
survivors learn from its calls that the successor keeps them (`succession.py`). Their logs need no more than Raft's
usual repair, because the latest log has every committed entry that they have.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Protocol

from cluster.api import LogError, Survivor, Survivors
from cluster.member.context import Conditions
from cluster.member.succession import TAKES_NO_CALLS, Succession, SuccessionHost
from cluster.ports import Random
from cluster.raft.membership import fellows, majority
from cluster.storage.succeeding import append_successor


class TakeoverHost(SuccessionHost, Protocol):
    random: Random
    conditions: Conditions

    def replace_engine(self, change: Callable[[], object]) -> None:
        """Change the journal behind the engine's back, and begin again from there."""
        ...


class Takeover:
    def __init__(self, host: TakeoverHost, succession: Succession) -> None:
        self._host = host
        self._succession = succession
        self._lock = asyncio.Lock()

    async def survivors(self) -> Survivors:
        """Call all members, and return who answers."""
        succession, configuration = self._succession, self._host.engine.configuration
        others = [one for one in fellows(configuration.members) if one.name != succession.who.name]
        heard = await succession.call(others)
        own = succession.standing()
        found = [said for said in (own, *heard) if said.cluster_id == own.cluster_id]
        # The order of the names decides between equal logs, so that every survivor chooses the same.
        found.sort(key=lambda said: (-said.log[0], -said.log[1], said.name))
        names = {said.name for said in found}
        return Survivors(
            own.cluster_id,
            tuple(Survivor(said.name, said.log[1], said.meta) for said in found),
            tuple(sorted(one.name for one in others if one.name not in names)),
            next((said.leader for said in found if said.leader), None),
            sum(said.may_vote for said in found) >= majority(len(configuration.voters)),
            tuple(one.name for one in others if succession.obstacle(one) == TAKES_NO_CALLS),
        )

    async def run(self, cluster_id: str, names: Collection[str], overrides: str, first: bytes, deadline: float) -> None:
        """Take over from the cluster `cluster_id`, with the survivors `names`, and wait for the successor's leader.

        `overrides` is the ID of the cluster that has stopped this member, or "". `first` is a batch that tells the
        state machine of the loss. If the cluster was replaced already, this only waits. Raises LogError.
        """
        host, succession = self._host, self._succession
        async with self._lock:
            if not self._has_replaced(cluster_id):
                found = await self.survivors()
                if not self._has_replaced(cluster_id):
                    self._check(found, cluster_id, names, overrides)
                    self._begin(names, first)
        await host.conditions.until(
            lambda: cluster_id in succession.replaced and host.engine.leader is not None,
            deadline,
            "the survivors did not elect a leader",
        )

    def _has_replaced(self, cluster_id: str) -> bool:
        descent = self._host.engine.configuration.descent
        return cluster_id in (*self._succession.replaced, *(descent.replaced if descent is not None else ()))

    def _check(self, found: Survivors, cluster_id: str, names: Collection[str], overrides: str) -> None:
        host, name = self._host, self._succession.who.name
        own = host.engine.configuration.member(name)
        if found.obstacle:
            raise LogError(found.obstacle)
        if found.cluster_id != cluster_id or {one.name for one in found.answering} != set(names):
            raise LogError("other servers answer than a moment ago: look at them again")
        if overrides != ("" if (other := self._succession.stopped_by) is None else other.descent.cluster_id):
            raise LogError("another cluster has taken over meanwhile: look at the servers again")
        if found.answering[0].name != name:
            raise LogError(f"{found.answering[0].name} has a later log than {name} now: try again")
        if own is None or own.address != host.options.advertise:
            raise LogError(f"the log doesn't name {name} at {host.options.advertise}, so its disk may be a copy")
        if host.engine.unable or host.journal.failed is not None:
            raise LogError(f"the disk of {name} fails or is full: make room there, or stop that server")

    def _begin(self, names: Collection[str], first: bytes) -> None:
        host, succession = self._host, self._succession
        engine, before = host.engine, succession.descent
        voters = [one for one in engine.configuration.members if one.name in names]
        host.log.warning("taking_over", cluster=succession.who.cluster_id, survivors=sorted(names))
        host.replace_engine(
            lambda: append_successor(
                host.journal,
                succession.who,
                engine.configuration,
                succession.stopped_by,
                voters,
                cluster_id=host.random.randbytes(8).hex(),
                shared=engine.commit_index,
                first=first,
                retires=before is None or before.retires,  # A rehearsal stays a rehearsal.
            )
        )
