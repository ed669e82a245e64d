"""Unclaimed volumes on a host: mounts that the registry doesn't list, and volumes that are only staged."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import NamedTuple

from volstore.node.agent import Agent
from volstore.node.paths import VolumeKey
from volstore.node.record import ABSENT, UNDOING, Record, Target
from volstore.node.steps import STAGING


class Remnant(NamedTuple):
    """`item` is a target's, or STAGING. Then `target` is a former one, or stands for one if there was none."""

    key: VolumeKey
    item: str
    target: Target


def remains(agent: Agent) -> list[Remnant]:
    return [one for record in agent.records.values() for one in _of(agent, record)]


def _of(agent: Agent, record: Record) -> list[Remnant]:
    desired = agent.wanted.get(record.key)
    listed = {claim.allocation_id for claim in desired.claims} if desired else set()
    found = [
        Remnant(record.key, item, target)
        for item, target in record.targets.items()
        if target.progress.phase != ABSENT and item not in listed
    ]
    if found or listed or (record.stage.phase == ABSENT and not record.lingers):
        return found
    nameless = Target(allocation_id="", namespace="", volume_id=record.external_id, read_only=False)
    return [Remnant(record.key, STAGING, next(reversed(record.targets.values()), nameless))]


def named(agent: Agent, what: str, namespace: str) -> list[Remnant]:
    """Those at a path, or of a volume."""
    return [
        one
        for one in remains(agent)
        if what in (one.target.path, agent.paths.target(one.key, one.target.allocation_id))
        or (what == one.target.volume_id and one.target.namespace in ("", namespace))
    ]


def goes(agent: Agent, one: Remnant) -> bool:
    """Whether the agent removes it on its own."""
    progress = agent.records[one.key].progress(one.item)
    undoing = progress is not None and (progress.phase == UNDOING or progress.force)
    undoing = undoing or agent.records[one.key].lingers
    return undoing or one.key in agent.revoked or (one.item == STAGING and one.key in agent.wanted)


def why(agent: Agent, one: Remnant) -> str:
    """Why it is still here, and what helps."""
    if agent.work is None:
        return "no server has said yet whether it is claimed"
    reason = agent.waits(one.key).get(one.item, "it is being unmounted")
    if goes(agent, one):
        return reason
    return f"{reason} (volstore node adopt has it listed again, volstore unmount -force removes it)"


async def going(agent: Agent, key: VolumeKey) -> AsyncIterator[str]:
    """Wait while the agent removes remains of a volume. Yields the reasons for waiting."""
    said = ""
    while key in agent.records and (left := [one for one in _of(agent, agent.records[key]) if goes(agent, one)]):
        reason = agent.waits(key).get(left[0].item, "")
        if reason and reason != said:
            said = reason
            yield f"it is still staged: {reason}" if left[0].item == STAGING else reason
        else:
            await agent.news()
