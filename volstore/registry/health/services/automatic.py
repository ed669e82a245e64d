"""The problems of an automatic volume that is in use, whoever uses it: it has several writers, or nothing could take it
over."""

import re
from collections.abc import Collection, Iterable, Iterator

from volstore.protocol.service_states import RUNNING
from volstore.protocol.volume_users import CONTAINER, listed
from volstore.registry.core.claims.rows import Claim
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.refused.waiting import could_mount, is_current
from volstore.registry.core.standbys import inventories, queue
from volstore.registry.core.standbys.one_writer import writing_nodes
from volstore.registry.core.standbys.rows import HOLDING
from volstore.registry.core.standbys.states import desired_state
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare, label
from volstore.registry.health.replicas.cures import lacks_a_copy
from volstore.registry.health.services.problems import HAND_OVER_SECONDS, NO_STANDBY, set_manual
from volstore.registry.health.wording import holder_words, users_behind

SEVERAL_WRITERS = declare("several-writers", PROBLEM, "Two hosts write an automatic volume.", IN_TEXT)
_SWARM_TASK = re.compile(r".+\.\d+\.[a-z0-9]{25}")
"""Swarm names the containers of a replicated service like this."""


def of_automatic_volumes(state: State, now: int) -> Iterator[Problem]:
    """Yield the problems of all automatic volumes that are on hosts. `now` is a date, in nanoseconds since 1970."""
    if state.failover.volumes or state.classes:
        yield from of_some(state, sorted({key for row in state.attachments.rows for key in row.volumes}), now)


def of_some(state: State, keys: Iterable[Key], now: int) -> Iterator[Problem]:
    """Yield the problems of those of these volumes that are automatic."""
    waiting = standing_by(state)
    for key in keys:
        volume = state.volume(*key)
        if volume is None or not is_automatic(state, volume):
            continue
        if len(nodes := writing_nodes(state, volume)) > 1:
            text = (
                f"volume {label(key)} is automatic, but the nodes {listed([node_name(state, id) for id in nodes])} "
                f"write it: stop its users on all of them but one, or, if they shall share it: {set_manual(key)}"
            )
            yield Problem(SEVERAL_WRITERS, text, "", "", *key)
        elif volume.write_claims and desired_state(state, key) == RUNNING:
            claim = min(volume.write_claims.values(), key=lambda claim: claim.taken_at)
            is_settled = abs(now - claim.taken_at) >= HAND_OVER_SECONDS * 10**9
            if is_settled and not lacks_a_copy(state, volume) and _is_alone(state, volume, claim, waiting.get(key, ())):
                text = (
                    f"volume {label(key)} can't fail over: {holder_words(state, claim, claim.node_id)} has it, and "
                    f"nothing that could take it waits on another host: start the same service there too, or, if it "
                    f"needs no failover: {set_manual(key)}"
                )
                yield Problem(NO_STANDBY, text, claim.node_id, "", *key)


def _is_alone(state: State, volume: Volume, claim: Claim, waiting: Collection[str]) -> bool:
    """Whether nothing would take the volume if the claim's host died. A volume that a `volstore run` or its Compose
    project holds is left to the problems of that service."""
    for row in state.standbys.on_node(claim.node_id):
        if row.state == HOLDING and volume in inventories.container_volumes(state, (row.namespace, row.volume_id)):
            return False
    rows = state.standbys.of_volume(*state.standbys.queue_of((volume.namespace, volume.id)))
    if any(row.state == HOLDING for row in rows) or queue.next_up(
        state, volume.namespace, volume.id, but=claim.node_id
    ):
        return False
    # Swarm starts the next container only once the host has died, so any host that could mount the volume will do.
    if any(user.kind == CONTAINER and _SWARM_TASK.fullmatch(user.name) for user in users_behind(state, claim)):
        waiting = state.replicas.node_ids() if state.replicas.of(volume) else state.failover.devices.rows
    return not any(could_mount(state, volume, id) for id in waiting if id != claim.node_id)


def standing_by(state: State) -> dict[Key, set[str]]:
    """Return, for each volume, the nodes on which a container or mount would start if the volume's holder left."""
    found: dict[Key, set[str]] = {}
    for report in state.refused_uses:
        for use in report.uses if is_current(state, report) else ():
            if not use.user:
                found.setdefault((use.namespace, use.volume_id), set()).add(report.node_id)
    return found
