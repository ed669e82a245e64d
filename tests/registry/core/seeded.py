"""Applies the same two thousand commands in any process, and prints the result as hexadecimal digits."""

import hashlib
import random
import sys

from tests.registry.core.machine import (
    SECOND,
    allocation,
    claim_volume,
    controller,
    fingerprint,
    node,
    put_node,
    put_volumes,
    volume,
)
from tests.registry.core.steps import ADOPTION, NODE_IDS, PLUGIN_IDS, Step, new_fsm, perform
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocations
from volstore.registry.core.claims.commands import DetachVolume
from volstore.registry.core.codec import Stamped
from volstore.registry.core.commands import Command
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.store.outcomes import Idempotency
from volstore.registry.core.volumes.commands import DeregisterVolume

STEPS = 2000


def command(draw: random.Random) -> Command:
    ids = [f"vol-{number}" for number in range(40)]
    allocations = [f"alloc-{number}" for number in range(8)]
    plugins = draw.sample(PLUGIN_IDS, k=3)
    kinds: tuple[Command, ...] = (
        put_volumes("default", tuple(volume(id, plugin_id=plugins[0]) for id in draw.sample(ids, k=3))),
        DeregisterVolume(draw.choice(("default", "other")), draw.choice(ids), draw.random() < 0.5),
        put_node(
            node(
                draw.choice(NODE_IDS),
                controller_plugins={id: controller(healthy=draw.random() < 0.5) for id in plugins[1:]},
                node_plugins={id: fingerprint(provider_version=str(draw.random())) for id in plugins},
            )
        ),
        SetNodeStatus(draw.choice(NODE_IDS), draw.choice(("ready", "down"))),
        DeleteNode(draw.choice(NODE_IDS)),
        PutAllocations(
            tuple(
                allocation(
                    id, node_id=draw.choice(NODE_IDS), client_status=draw.choice(("running", "lost", "complete"))
                )
                for id in draw.sample(allocations, k=3)
            )
        ),
        *(claim_volume("default", draw.choice(ids), draw.choice(allocations), draw.randrange(3), 0) for _ in range(4)),
        DetachVolume("default", draw.choice(ids), draw.choice(NODE_IDS)),
        DeleteAllocation(draw.choice(allocations)),
    )
    return draw.choice(kinds)


def step(draw: random.Random, number: int) -> Step:
    key = Idempotency("me", str(draw.randrange(100)), b"") if draw.random() < 0.3 else None
    return Stamped(number * SECOND, command(draw), key)


def main() -> None:
    draw = random.Random(7)
    fsm = new_fsm()
    perform(fsm, ADOPTION)
    outcomes, content = hashlib.sha256(), hashlib.sha256()
    for number in range(STEPS):
        outcomes.update(perform(fsm, step(draw, number)) + fsm.digest())
    for piece in fsm.capture().chunks():
        content.update(piece)
    sys.stdout.write(outcomes.hexdigest() + content.hexdigest())


if __name__ == "__main__":
    main()
